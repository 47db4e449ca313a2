"""Interrupt generated workflows at every point, and print those that then behave differently."""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from pathlib import Path

from tests.model.__main__ import check_out
from tests.model.run import CURRENT_CODE, run_driver


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m tests.replays", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, nargs="+", default=[1], help="one run for each seed")
    add("--programs", type=int, default=20, help="how many programs a run has")
    add("--only", type=int, nargs="+", metavar="PROGRAM", help="run only these programs")
    add("--quick", action="store_true", help="skip the jobs that have a fault at only one point")
    add("--fault", nargs="+", help="inject only these faults, such as crash or deploy")
    add("--revision", help="test the package of a git revision")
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
    # Exit through the cleanup that stops the server.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    with tempfile.TemporaryDirectory(prefix="pgjobs-replays-") as folder:
        code = options.revision and check_out(options.revision, Path(folder, "tested"))
        failed = sum(check_seed(seed, options, code or CURRENT_CODE) for seed in options.seed)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
