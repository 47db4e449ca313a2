"""``idle``: the statements and CPU time of a worker without jobs."""

from __future__ import annotations

import os
from time import monotonic, sleep
from typing import Final

import psycopg
from django.db import connection

from django_pgjobs import enqueue_many

from .context import Context
from .database import our_database
from .statements import StatementCounter
from .usage import HAS_PROC, cpu_seconds
from .worker import worker

_QUEUES: Final = (1, 1_000)

_BACKENDS: Final = """
SELECT pid FROM pg_stat_activity
WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""

_ROWS_READ: Final = """
SELECT sum(seq_tup_read + coalesce(idx_tup_fetch, 0))::bigint FROM pg_stat_user_tables
"""

_WAITING: Final = 1_000

#: Seconds to start, and for the server to publish the statistics of that.
_WARM_UP: Final = 15


def run(context: Context) -> None:
    """Measure, print and record the CPU time, and then the statements."""
    _report_cpu(context)
    if "DATABASE_URL" in os.environ:
        print("idle: statements are left out, they are counted on the temporary server only")
        return
    _count_ours(context)
    context.report.print_table(
        "idle_statements", "idle: per minute", ["worker", "statements", "rows read", "bytes read"]
    )


def _count_ours(context: Context) -> None:
    cases = {
        "django-pgjobs --no-maintain": ([], None),
        "with --maintain": (["--maintain"], None),
        "and an unserved backlog": (["--maintain", "--queues=default"], _fill_unserved),
        "and waiting workflows": (["--maintain"], _fill_waiting),
    }
    for name, (options, fill) in cases.items():
        with our_database(context.server_url, "idle") as url, StatementCounter(url) as counter:
            if fill:
                fill()
            connection.close()
            with worker(*options, url=counter.url_for(url)):
                _count(context, name, counter, url)


def _fill_unserved() -> None:
    from .jobs import nothing  # noqa: PLC0415

    enqueue_many(nothing.using(queue="unserved").prepare() for _ in range(_WAITING))


def _fill_waiting() -> None:
    """Give each of many delayed jobs a dependent, and a suspended job that waits for it."""
    from .jobs import nothing, wait_for  # noqa: PLC0415

    parents = enqueue_many(nothing.using(delay=86_400).prepare() for _ in range(_WAITING))
    enqueue_many(nothing.using(after=parent).prepare() for parent in parents)
    enqueue_many(wait_for.prepare(job_id=parent.id) for parent in parents)
    with worker("--maintain", "--until-empty") as child:
        child.wait(300)


def _count(context: Context, name: str, counter: StatementCounter, url: str) -> None:
    def read() -> tuple[int, int, int]:
        with psycopg.connect(url) as direct:
            rows = direct.execute(_ROWS_READ).fetchall()[0][0]
        return counter.statements, rows, counter.bytes_read

    seconds = context.pick(60, 10)
    sleep(context.pick(_WARM_UP, 5))
    before = read()
    sleep(seconds)
    statements, rows, size = (
        (new - old) * 60 // seconds for old, new in zip(before, read(), strict=True)
    )
    row = {"worker": name, "statements": statements, "rows read": rows, "bytes read": size}
    context.report.add("idle_statements", row)


def _report_cpu(context: Context) -> None:
    """Measure, print and record the share of a core that the worker and its backends use."""
    if not HAS_PROC:
        print("idle: left out, there is no /proc")
        return
    # Only the backends of our own temporary server are certain to be processes of this machine.
    is_local = "DATABASE_URL" not in os.environ
    with our_database(context.server_url, "idle"):
        for count in _QUEUES:
            worker_share, server_share = _measure(count, context.pick(10, 2), is_local=is_local)
            row = {"queues": count, "worker": worker_share, "server": server_share}
            context.report.add("idle", row)
    context.report.print_table(
        "idle",
        "idle: percent of a CPU core that a worker without jobs uses",
        ["queues", "worker", "server"],
    )


def _measure(queues: int, seconds: float, *, is_local: bool) -> tuple[float, float | None]:
    from .jobs import nothing  # noqa: PLC0415

    names = [f"queue-{number}" for number in range(queues)]
    # Otherwise it warns that no job declares these queues.
    with worker(f"--queues={','.join(names)}", log_level="ERROR") as child:
        nothing.using(queue=names[-1]).enqueue().wait(60)
        # Let it settle after that job.
        sleep(2)
        with connection.cursor() as cursor:
            cursor.execute(_BACKENDS)
            backends = [pid for (pid,) in cursor.fetchall()] if is_local else []
        began, before = monotonic(), {pid: cpu_seconds(pid) for pid in (child.pid, *backends)}
        sleep(seconds)
        used = {pid: cpu_seconds(pid) - before[pid] for pid in before}
        scale = 100 / (monotonic() - began)
    return used.pop(child.pid) * scale, sum(used.values()) * scale if is_local else None
