"""Compare the effects of mishaps with Redis, then kill a busy worker every second.

With ``--revision``, only compare the effects.
"""

from __future__ import annotations

import argparse
import os
import sys
from functools import partial
from itertools import cycle, islice

import django

from tests.rig.packages import add_package_options, copy_chosen_package
from tests.rig.runs import begin_run, end_run

#: The runs with random kills, and whether their tasks have ``acks_late``.
STORMS = {"kills": False, "kills_acks_late": True}


def parse_options(parts):
    parser = argparse.ArgumentParser(prog="python -m tests.celery.kills", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    add_package_options(parser)
    add = parser.add_argument_group("random kills").add_argument
    add("--tasks", type=int, default=10_000)
    add("--worker", choices=["celery", "pgjobs_worker"], default="celery")
    add("--workers", type=int, default=4)
    add("--pool", choices=["prefork", "threads"], default="threads")
    add("--restarts", type=int, default=2, help="of the database; every other one is a crash")
    return parser.parse_args()


def check_storm(name, folder, options):
    """Run workflows under random kills, print the report, and return whether it is clean."""
    from tests.own_server import migrated_server

    from .running import BODY, run_kills

    folder.mkdir()
    with migrated_server() as server:
        modes = islice(cycle(["immediate", "fast"]), options.restarts)
        report = run_kills(
            server.url(),
            folder,
            tasks=options.tasks,
            worker=options.worker,
            workers=options.workers,
            pool=options.pool,
            acks_late=STORMS[name],
            restarts=[partial(server.restart, mode) for mode in modes],
        )
    bodies = [run for run in report.runs if run[1] == BODY]
    print(
        f"{name}: {report.kills} workers killed in {report.seconds:.0f} s, "
        f"with {report.lost_attempts} attempts in flight; {report.restarts} database restarts.\n"
        f"    {len(report.planned)} tasks: {len(report.missing)} lost, {len(report.wrong)} wrong, "
        f"{report.dead_jobs} dead, {report.unfinished_jobs} unfinished, "
        f"{len(report.runs) - len(set(report.runs))} extra runs.\n"
        f"    {len(set(bodies))} of {sum(run[1] == BODY for run in report.planned)} chord bodies "
        f"ran, with {len(bodies) - len(set(bodies))} extra runs.\n"
        f"    Workflows that ended at a poison pill: {sorted(report.poisoned)}\n"
        f"    Workflows with a repeat or a loss against Celery's rules: {sorted(report.broken)}"
    )
    return report.is_clean


def main() -> int:
    """Fail on a wrong result, or on a repeat or a loss that Celery's rules don't allow."""
    os.environ["DJANGO_SETTINGS_MODULE"] = "tests.settings"
    django.setup()
    from .comparison import compare_effects
    from .effects import SCENARIOS

    options = parse_options([*SCENARIOS, *STORMS])
    folder = begin_run("celery-kills")
    code = copy_chosen_package(folder / "code", options)
    scenarios = [name for name in options.only if name in SCENARIOS]
    storms = [name for name in options.only if name in STORMS and not options.revision]
    results = [compare_effects(scenarios, folder, code)]
    results += [check_storm(name, folder / name, options) for name in storms]
    return end_run(folder, has_passed=all(results))


if __name__ == "__main__":
    sys.exit(main())
