"""Play random combinations of job options against real workers, and check the promises."""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from tests.combinations import ledger
from tests.combinations.report import count_events, describe, find_violations
from tests.combinations.run import CURRENT_CODE, copy_package, play


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m tests.combinations", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, nargs="+", default=[1], help="one run for each seed")
    add("--scenarios", type=int, default=250, help="how many scenarios a run has")
    add("--only", type=int, nargs="+", metavar="SCENARIO", help="play only these scenarios")
    add("--examples", type=int, default=1, help="how many to print of each broken promise")
    source = parser.add_mutually_exclusive_group().add_argument
    source("--revision", help="test the package of a git revision")
    source("--checkout", type=Path, default=CURRENT_CODE, help="test the package in this folder")
    source(
        "--recheck", type=Path, metavar="FOLDER", help="only check the ledger of an earlier run"
    )
    return parser.parse_args()


def check(folder, examples):
    """Print the verdict on the ledger in a folder; return whether all promises were kept."""
    lines = ledger.read(folder)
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
    # Exit through the cleanup that stops the server and the workers.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    folder = Path(tempfile.mkdtemp(prefix="pgjobs-combinations-"))
    copy_package(options, folder / "code")
    failed = []
    for seed in options.seed:
        scenarios = options.only or range(1, options.scenarios + 1)
        play(folder / str(seed), seed, scenarios, folder / "code")
        if not check(folder / str(seed), options.examples):
            failed.append(seed)
    if failed:
        print(f"Seeds {failed} failed. Their ledgers and logs are in {folder}/SEED.")
    else:
        shutil.rmtree(folder)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
