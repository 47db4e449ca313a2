"""Play random combinations of job options against real workers, and check the promises."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tests import ledger
from tests.combinations.report import count_events, describe, find_violations
from tests.combinations.run import play
from tests.rig.packages import add_package_options, copy_chosen_package
from tests.rig.runs import begin_run, end_run


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m tests.combinations", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, nargs="+", default=[1], help="one run for each seed")
    add("--scenarios", type=int, default=250, help="how many scenarios a run has")
    add("--only", type=int, nargs="+", metavar="SCENARIO", help="play only these scenarios")
    add("--examples", type=int, default=1, help="how many to print of each broken promise")
    add("--recheck", type=Path, metavar="FOLDER", help="only check the ledger of an earlier run")
    add_package_options(parser)
    return parser.parse_args()


def check(folder, examples):
    """Print the verdict on the ledger in a folder; return whether all promises were kept."""
    lines = ledger.read(folder / ledger.NAME)
    seed = lines[0]["seed"]
    violations = find_violations(lines)
    counts = ", ".join(f"{count} {name}" for name, count in sorted(count_events(lines).items()))
    broken = len({violation.promise for violation in violations})
    print(describe(violations, seed, examples))
    print(f"seed {seed}: {counts}\nseed {seed}: {broken} promises broken", flush=True)
    return not violations


def main():
    options = parse_options()
    if options.recheck:
        return int(not check(options.recheck, options.examples))
    folder = begin_run("combinations")
    code = copy_chosen_package(folder / "code", options)
    failed = []
    for seed in options.seed:
        scenarios = options.only or range(1, options.scenarios + 1)
        play(folder / str(seed), seed, scenarios, code)
        if not check(folder / str(seed), options.examples):
            failed.append(seed)
    if failed:
        print(f"Seeds {failed} failed. Each has a subfolder.")
    return end_run(folder, has_passed=not failed)


if __name__ == "__main__":
    sys.exit(main())
