"""Play random calls on the model and on the package, and print where they disagree."""

from __future__ import annotations

import argparse
import sys
from collections import defaultdict

from tests.model.cases import describe
from tests.model.run import passed_by, run_driver, shortened
from tests.rig.packages import add_package_options, copy_chosen_package, copy_revision
from tests.rig.runs import begin_run, end_run


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m tests.model", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, nargs="+", default=[1], help="one run for each seed")
    add("--games", type=int, default=100, help="how many games a run has")
    add("--only", type=int, nargs="+", metavar="GAME", help="play only these games")
    add("--examples", type=int, default=1, help="how many to print of each kind of disagreement")
    add("--events", action="store_true", help="print how often each kind of result occurred")
    add("--fixed-in", metavar="REVISION", help="print only the cases that this revision passes")
    add_package_options(parser)
    return parser.parse_args()


def check_seed(seed, options, code, fixed_code):
    """Print the disagreements of one seed; return how many games had one."""
    games = options.only or list(range(1, options.games + 1))
    report = run_driver(code, seed=seed, games=games)
    cases = passed_by(fixed_code, report["cases"]) if fixed_code else report["cases"]
    by_subject = defaultdict(list)
    for case in sorted(cases, key=lambda case: len(case["calls"])):
        by_subject[case["subject"]].append(case)
    examples = shortened(
        [c for some in by_subject.values() for c in some[: options.examples]], code
    )
    # Shortening can turn a case into one of another fault.
    for case in passed_by(fixed_code, examples) if fixed_code else examples:
        print(describe(case), end="\n\n")
    for subject, some in by_subject.items():
        print(f"{subject}: games", *(case["game"] for case in some))
    for name, count in sorted(report["events"].items()) if options.events else ():
        print(f"{count:6} {name}")
    played = f"{len(games)} games, {report['events']['calls']} calls"
    print(f"seed {seed}: {played}, {len(cases)} disagreements", flush=True)
    return len(cases)


def main():
    options = parse_options()
    folder = begin_run("model")
    code = copy_chosen_package(folder / "code", options)
    fixed = options.fixed_in and copy_revision(folder / "fixed", options.fixed_in)
    failed = sum(check_seed(seed, options, code, fixed) for seed in options.seed)
    return end_run(folder, has_passed=not failed)


if __name__ == "__main__":
    sys.exit(main())
