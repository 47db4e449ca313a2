"""Run a release's own tests on today's package; allow only the failures that are listed."""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path

from tests.releases.catalog import RELEASES

from .running import SUITES, exceptions_of, judge, run_tests, stage


def main() -> int:
    """Run the tests, and print each difference from the list of exceptions."""
    releases = {str(release): release for release in RELEASES}
    parser = argparse.ArgumentParser(prog="python -m tests.releases.behavior", description=__doc__)
    parser.add_argument(
        "--release", type=lambda commit: commit[:7], choices=releases, default=str(RELEASES[-1])
    )
    parser.add_argument("--workers", default="logical", help="how many tests run at once")
    parser.add_argument("tests", nargs="*", default=SUITES, help="paths within the release")
    options = parser.parse_args()
    release = releases[options.release]
    reasons = exceptions_of(release)
    with tempfile.TemporaryDirectory(prefix="pgjobs-behavior-") as name:
        folder = stage(release, Path(name))
        # Some of them would wait for minutes for what no longer happens.
        chosen = [*options.tests, *(f"--deselect={test}" for test in reasons)]
        outcomes = run_tests(folder, "-n", options.workers, "--dist=worksteal", *chosen)
        failed = {test for test, outcome in outcomes.items() if outcome == "failed"}
        # A release's tests can't be fixed, and some need more CPU than the others leave them.
        if again := sorted(failed):
            print("Running again, one at a time:", *again, sep="\n    ", flush=True)
            outcomes |= run_tests(folder, *again)
    for test in sorted(reasons):
        print(f"Known exception: {test}\n    {reasons[test]}")
    problems = judge(outcomes, reasons)
    passed = list(outcomes.values()).count("passed")
    print(*problems, f"{release}: {passed} of {len(outcomes)} tests passed.", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
