"""Play random calls on the model and on the package, and print where they disagree."""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from tests.fixtures.workers import ROOT
from tests.model.cases import describe
from tests.model.run import CURRENT_CODE, passed_by, run_driver, shortened


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m tests.model", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, nargs="+", default=[1], help="one run for each seed")
    add("--games", type=int, default=100, help="how many games a run has")
    add("--only", type=int, nargs="+", metavar="GAME", help="play only these games")
    add("--examples", type=int, default=1, help="how many to print of each kind of disagreement")
    add("--events", action="store_true", help="print how often each kind of result occurred")
    add("--revision", help="test the package of a git revision")
    add("--fixed-in", metavar="REVISION", help="print only the cases that this revision passes")
    return parser.parse_args()


def check_out(revision, folder):
    folder.mkdir()
    archive = subprocess.check_output(["git", "archive", revision, "django_pgjobs"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    return folder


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
    # Exit through the cleanup that stops the server.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    with tempfile.TemporaryDirectory(prefix="pgjobs-model-") as folder:
        code = options.revision and check_out(options.revision, Path(folder, "tested"))
        fixed = options.fixed_in and check_out(options.fixed_in, Path(folder, "fixed"))
        failed = sum(check_seed(one, options, code or CURRENT_CODE, fixed) for one in options.seed)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
