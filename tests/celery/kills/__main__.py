"""Run Celery tasks in chains and chords while a worker is killed every second."""

from __future__ import annotations

import argparse
import os
import signal
import sys
import tempfile
from functools import partial
from itertools import cycle, islice
from pathlib import Path

import django


def main() -> int:
    """Run the test; fail if a task never ran, or ran with a wrong result."""
    parser = argparse.ArgumentParser(prog="python -m tests.celery.kills", description=__doc__)
    parser.add_argument("--tasks", type=int, default=10_000)
    parser.add_argument("--worker", choices=["celery", "pgjobs_worker"], default="celery")
    parser.add_argument("--workers", type=int, default=4)
    parser.add_argument("--pool", choices=["prefork", "threads"], default="threads")
    parser.add_argument(
        "--restarts", type=int, default=2, help="of the database; every other one is a crash"
    )
    options = parser.parse_args()
    # Stop the servers and workers too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["DJANGO_SETTINGS_MODULE"] = "tests.settings"
    django.setup()
    from tests.own_server import migrated_server

    from .running import BODY, run_kills

    with migrated_server() as server, tempfile.TemporaryDirectory() as folder:
        modes = islice(cycle(["immediate", "fast"]), options.restarts)
        options.restarts = [partial(server.restart, mode) for mode in modes]
        report = run_kills(server.url(), Path(folder), **vars(options))
        if not report.is_clean:
            print((Path(folder) / "log").read_text()[-10_000:])
    bodies = [run for run in report.runs if run[1] == BODY]
    print(
        f"{report.kills} workers killed in {report.seconds:.0f} s, "
        f"with {report.lost_attempts} attempts in flight; {report.restarts} database restarts.\n"
        f"{len(report.planned)} tasks: {len(report.missing)} lost, {len(report.wrong)} wrong, "
        f"{report.dead_jobs} dead, {report.unfinished_jobs} unfinished, "
        f"{len(report.runs) - len(set(report.runs))} extra runs.\n"
        f"{len(set(bodies))} of {sum(run[1] == BODY for run in report.planned)} chord bodies ran, "
        f"with {len(bodies) - len(set(bodies))} extra runs."
    )
    return 0 if report.is_clean else 1


if __name__ == "__main__":
    sys.exit(main())
