"""Interrupt generated workflows at every point, and print those that then behave differently."""

from __future__ import annotations

import argparse
import sys

from tests.model.run import run_driver
from tests.rig.packages import add_package_options, copy_chosen_package
from tests.rig.runs import begin_run, end_run


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m tests.replays", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, nargs="+", default=[1], help="one run for each seed")
    add("--programs", type=int, default=20, help="how many programs a run has")
    add("--only", type=int, nargs="+", metavar="PROGRAM", help="run only these programs")
    add("--quick", action="store_true", help="skip the jobs that have a fault at only one point")
    add("--fault", nargs="+", help="inject only these faults, such as crash or rename")
    add_package_options(parser)
    return parser.parse_args()


def check_seed(seed, options, code):
    """Print the failing programs of one seed, shrunk; return their number."""
    programs = options.only or list(range(1, options.programs + 1))
    report = run_driver(
        code,
        "tests.replays.driver",
        seed=seed,
        programs=programs,
        singly=not options.quick,
        kinds=options.fault,
    )
    for case in report["cases"]:
        print(case, end="\n\n")
    played = f"{len(programs)} programs, {report['runs']} jobs, faults {report['faults']}"
    print(f"seed {seed}: {played}, {len(report['cases'])} programs failed", flush=True)
    return len(report["cases"])


def main():
    options = parse_options()
    folder = begin_run("replays")
    code = copy_chosen_package(folder / "code", options)
    failed = sum(check_seed(seed, options, code) for seed in options.seed)
    return end_run(folder, has_passed=not failed)


if __name__ == "__main__":
    sys.exit(main())
