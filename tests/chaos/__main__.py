"""``python -m tests.chaos``"""

from __future__ import annotations

import argparse
import sys
from bisect import insort
from collections.abc import Sequence
from dataclasses import replace

from tests.chaos.faults import failover, schedule
from tests.chaos.run import run_chaos, run_kills
from tests.chaos.steps import run_step_kills
from tests.rig.runs import begin_run


def main(arguments: Sequence[str] | None = None) -> int:
    """Run chaos from a seed, or kill workers; return 1 if a promise was broken."""
    parser = argparse.ArgumentParser(prog="python -m tests.chaos", description=__doc__)
    parser.add_argument("--seconds", type=int, default=45)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--show", action="store_true", help="print the faults and do nothing")
    parser.add_argument("--kill", type=int, metavar="JOBS", help="only kill workers")
    parser.add_argument("--gated", action="store_true", help="with --kill: limits and groups")
    parser.add_argument("--steps", action="store_true", help="with --kill: five-step workflows")
    parser.add_argument("--preload", action="store_true", help="without --kill: fork the children")
    parser.add_argument("--flood", action="store_true", help="as many jobs as can be done")
    parser.add_argument(
        "--upgrade-from", default="", metavar="REVISION", help="with a rolling upgrade"
    )
    options = parser.parse_args(arguments)
    # At the full fault rate, workers are mostly starting or stalled, and finish few jobs.
    slower = 4 if options.flood else 1
    faults = [
        replace(fault, at=fault.at * slower)
        for fault in schedule(options.seed, options.seconds / slower)
    ]
    insort(faults, failover(options.seed, options.seconds), key=lambda fault: fault.at)
    if options.show:
        print(*faults, sep="\n")
        return 0
    folder = begin_run("chaos")
    if options.kill and options.steps:
        print(f"{options.kill} workflows, a kill every second for up to {options.seconds} s")
        verdict = run_step_kills(folder, workflows=options.kill, kills=options.seconds)
    elif options.kill:
        print(f"{options.kill} jobs, a kill every second for {options.seconds} s")
        verdict = run_kills(folder, jobs=options.kill, kills=options.seconds, gated=options.gated)
    else:
        print(f"seed {options.seed}, {options.seconds} s")
        verdict = run_chaos(
            folder,
            faults,
            seed=options.seed,
            seconds=options.seconds,
            preloads=options.preload,
            flood=options.flood,
            upgrade_from=options.upgrade_from,
        )
    return verdict.report(folder)


if __name__ == "__main__":
    sys.exit(main())
