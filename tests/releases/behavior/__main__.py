"""Run a release's own tests on today's package; allow only the failures that are listed."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.releases.catalog import RELEASES

from .running import PROGRAMS, exceptions_of, judge, run_tests, stage


def main() -> int:
    """Run the tests, and print each difference from the list of exceptions."""
    releases = {str(release): release for release in RELEASES}
    parser = argparse.ArgumentParser(prog="python -m tests.releases.behavior", description=__doc__)
    parser.add_argument(
        "--release", type=lambda commit: commit[:7], choices=releases, default=str(RELEASES[-1])
    )
    parser.add_argument("--workers", default="logical", help="how many tests run at once")
    parser.add_argument("tests", nargs="*", help="paths within the release, instead of its suite")
    options = parser.parse_args()
    release = releases[options.release]
    reasons = exceptions_of(release)
    with tempfile.TemporaryDirectory(prefix="pgjobs-behavior-") as name:
        folder = stage(release, Path(name), listed=reasons)
        chosen = options.tests or release.suite or PROGRAMS
        outcomes = run_tests(folder, "-n", options.workers, "--dist=worksteal", *chosen)
        failed = sorted(test for test, outcome in outcomes.items() if outcome == "failed")
        # A release's tests can't be fixed, and some need more CPU than the others leave them.
        if failed:
            print("Running again, one at a time:", *failed, sep="\n    ", flush=True)
            outcomes |= run_tests(folder, *failed)
    selected = {*outcomes, *(test.partition("[")[0] for test in outcomes)}
    for test in sorted(reasons.keys() & selected):
        print(f"Known exception: {test}\n    {reasons[test]}")
    is_last = release == RELEASES[-1]
    for test, outcome in sorted(outcomes.items()):
        if outcome == "moved" and not is_last:
            print(f"Uses a private name that has moved: {test}")
    problems = judge(outcomes, reasons, must_all_run=is_last)
    counts = Counter(outcomes.values())
    summary = (
        f"{release}: {counts['passed']} passed, {counts['failed']} failed, "
        f"{counts['skipped']} skipped, {counts['listed']} listed as exceptions, and "
        f"{counts['moved']} can't run because a private name has moved."
    )
    print(*problems, summary, sep="\n")
    if counts["failed"]:
        print(
            "Restore the behavior that these tests expect. If it is a wrong result, list the test "
            f"under [{release}.corrected_result] in tests/releases/behavior/exceptions.toml."
        )
    if counts["moved"] and is_last:
        print("Add the names that these tests miss to tests/releases/behavior/renames.toml.")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
