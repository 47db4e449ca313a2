"""Play generated workloads on real workers, and check who waits and what idles."""

from __future__ import annotations

import argparse
import sys

from tests.fairness.run import player
from tests.fairness.trials import TRIALS, run_trial
from tests.rig.packages import add_package_options, copy_chosen_package
from tests.rig.runs import begin_run, end_run


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m tests.fairness", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, nargs="+", default=[1], help="run each trial once for each seed")
    add("--only", nargs="+", choices=TRIALS, default=list(TRIALS), help="run only these trials")
    add("--verbose", action="store_true", help="also print the figures that are within bounds")
    add_package_options(parser)
    return parser.parse_args()


def check(name, seed, play, *, is_verbose):
    """Run a trial and print its verdict. Return whether it has passed."""
    folders = []

    def play_and_note(workload):
        record = play(workload)
        folders.append(str(record.folder))
        return record

    figures = run_trial(name, seed, play_and_note)
    has_passed = all(figure.holds for figure in figures)
    verdict = "passed" if has_passed else f"FAILED, see {' '.join(folders)}"
    shown = [figure for figure in figures if is_verbose or not figure.holds]
    print(f"seed {seed}, {name}: {verdict}", *shown, sep="\n    ", flush=True)
    return has_passed


def main():
    options = parse_options()
    folder = begin_run("fairness")
    with player(folder, copy_chosen_package(folder / "code", options)) as play:
        results = [
            check(name, seed, play, is_verbose=options.verbose)
            for seed in options.seed
            for name in options.only
        ]
    print(f"{sum(results)} of {len(results)} trials passed.")
    return end_run(folder, has_passed=all(results))


if __name__ == "__main__":
    sys.exit(main())
