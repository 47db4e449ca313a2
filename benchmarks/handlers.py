"""``handlers``: a handler that uses the ORM, run in various ways, against calling it in a loop.

``free-threading`` runs the same handler on Python without the GIL, against the standard build.
"""

from __future__ import annotations

import platform
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from statistics import median
from time import monotonic, sleep
from typing import Any, Final

import psycopg
from django.db import connection, transaction

from django_pgjobs import enqueue_many

from .celery_tasks import celery_worker, redis
from .context import Context
from .database import our_database
from .peers.catalogue import OURS
from .peers.environments import environment, python_version
from .processes import wait_until
from .turns import range_of, take_turns
from .usage import peak_megabytes
from .worker import worker

#: How long a worker runs after its first job, and how long the bare loop runs between workers.
_WORKER_SECONDS: Final = 3.0
_LOOP_SECONDS: Final = 0.5

#: How long each build of Python runs. A worker's checks at startup compete with its first jobs.
_BUILD_SECONDS: Final = 9.0

#: The backlog, and that of jobs that run one at a time. A worker that empties it is measured for
#: a shorter time.
_JOBS: Final = 3_000
_SERIAL_JOBS: Final = 1_000

#: Without the first third, during which threads and child processes start and connect.
#: Orders saved per second, without the first third.
RATE: Final = """
SELECT (count(*) - 1) / extract(epoch FROM max(saved_at) - min(saved_at))::float8
FROM (
    SELECT saved_at
    FROM benchmarks_order
    WHERE saved_at IS NOT NULL
    ORDER BY saved_at
    OFFSET (SELECT count(saved_at) / 3 FROM benchmarks_order)
) AS steady
"""

_CLEAR: Final = """
TRUNCATE benchmarks_order, jobs_active, jobs_completed, job_attempts, job_seats, job_places,
    job_dependencies, pgjobs_gate_changes
"""

#: Enqueues a backlog, and returns the worker to run it.
Case = Callable[[], AbstractContextManager[object]]


def run(context: Context) -> None:
    """Measure, print and record jobs/s, and the ratio to the bare loops of the same round."""
    names = context.cases_of(CASES)
    if "celery" in names and shutil.which("redis-server") is None:
        print("handlers: celery is left out, there is no redis-server")
        names.remove("celery")
    rates: dict[str, list[float]] = {name: [] for name in names}
    ratios: dict[str, list[float]] = {name: [] for name in names}
    with our_database(context.server_url, "handlers"):
        loops = [_measure_loop()]
        for _ in range(context.pick(3, 1)):
            for name in names:
                rates[name].append(_measure_worker(CASES[name]))
                loops.append(_measure_loop())
            # One short loop is too noisy, and is slowed by whichever case came before it.
            loop = median(loops[-len(names) - 1 :])
            for name in names:
                ratios[name].append(rates[name][-1] / loop)
    context.report.add("handlers", {"case": "bare loop", "jobs/s": median(loops), "ratio": 1.0})
    for name in names:
        row = {"case": name, "jobs/s": median(rates[name]), "ratio": median(ratios[name])}
        context.report.add("handlers", row | {"range": range_of(ratios[name])})
    context.report.print_table(
        "handlers",
        "handlers: read and save one row in a transaction (ratio: to calling that in a loop)",
        ["case", "jobs/s", "ratio", "range"],
    )


def run_free_threading(context: Context) -> None:
    """Measure, print and record one worker's jobs/s and memory, with the GIL and without it."""
    if context.peer_python is None or getattr(sys, "_is_gil_enabled", lambda: True)():
        print("free-threading: left out, it needs Python without the GIL, and --peer-python")
        return
    standard = environment(OURS[0], context.peer_python)
    builds = {
        f"{python_version(standard)}, psycopg binary": str(standard),
        f"{platform.python_version()}t, psycopg {psycopg.pq.__impl__}": sys.executable,
    }
    with our_database(context.server_url, "free_threading"):
        ways = {name: partial(_measure_build, path) for name, path in builds.items()}
        turns = take_turns(ways, context.pick(7, 1))
    with_gil = [rate for rate, _ in next(iter(turns.values()))]
    for name, figures in turns.items():
        rates = [rate for rate, _ in figures]
        ratios = [rate / other for rate, other in zip(rates, with_gil, strict=True)]
        row = {
            "Python": name,
            "jobs/s": median(rates),
            "ratio": median(ratios),
            "range": range_of(ratios),
            "peak MB": max(megabytes for _, megabytes in figures),
        }
        context.report.add("free-threading", row)
    context.report.print_table(
        "free-threading",
        "free-threading: read and save one row in a transaction (ratio: to the standard build)",
        ["Python", "jobs/s", "ratio", "range", "peak MB"],
    )


def _measure_build(interpreter: str) -> tuple[float, int]:
    """Return the jobs/s and the peak megabytes of a worker."""
    started = _ours(count=2 * _JOBS, interpreter=interpreter)
    _vacuum()
    with started as child:
        return _wait_for_rate(_BUILD_SECONDS), peak_megabytes(child.pid)


def _measure_loop() -> float:
    from .jobs import save_order  # noqa: PLC0415

    orders = _make_orders(_JOBS)
    until = monotonic() + _LOOP_SECONDS
    while orders and monotonic() < until:
        save_order.definition.function(order_id=orders.pop())
    return _read_rate()


def _measure_worker(case: Case) -> float:
    filled = case()
    _vacuum()
    with filled:
        return _wait_for_rate(_WORKER_SECONDS)


def _vacuum() -> None:
    with connection.cursor() as cursor:
        cursor.execute("VACUUM ANALYZE jobs_active, job_places, job_dependencies")


def _wait_for_rate(seconds: float) -> float:
    from .models import Order  # noqa: PLC0415

    wait_until(Order.objects.exclude(saved_at=None).exists)
    sleep(seconds)
    return _read_rate()


def _make_orders(count: int) -> list[int]:
    """Remove all jobs and orders, and return the IDs of new orders."""
    with connection.cursor() as cursor:
        cursor.execute(_CLEAR)
        cursor.execute("INSERT INTO benchmarks_order SELECT generate_series(1, %s), 0", [count])
        cursor.execute("ANALYZE benchmarks_order")
    return list(range(1, count + 1))


def _read_rate() -> float:
    with connection.cursor() as cursor:
        cursor.execute(RATE)
        ((rate,),) = cursor.fetchall()
    return float(rate)


def _ours(
    *options: str,
    job: str = "save_order",
    count: int = _JOBS,
    conn_max_age: int = 600,
    interpreter: str = sys.executable,
    **using: Any,
) -> AbstractContextManager[subprocess.Popen[str]]:
    from . import jobs  # noqa: PLC0415

    prepare = getattr(jobs, job).using(**using).prepare
    enqueue_many(prepare(order_id=order) for order in _make_orders(count))
    return worker(*options, conn_max_age=conn_max_age, interpreter=interpreter)


def _chain() -> AbstractContextManager[object]:
    from .jobs import save_order  # noqa: PLC0415

    first, *others = _make_orders(_SERIAL_JOBS)
    with transaction.atomic():
        last = save_order.enqueue(order_id=first)
        for order in others:
            last = save_order.using(after=last).enqueue(order_id=order)
    return worker("--maintain", conn_max_age=600)


@contextmanager
def _celery() -> Iterator[object]:
    from .celery_project import make_app  # noqa: PLC0415

    with redis() as url:
        with make_app(url, acks_late=True) as app:
            for order in _make_orders(_JOBS):
                app.tasks["save_order"].delay(order_id=order)
        with celery_worker(url, acks_late=True) as child:
            yield child


CASES: Final[Mapping[str, Case]] = {
    "default": _ours,
    "conn-max-age-0": partial(_ours, conn_max_age=0),
    "two-processes": partial(_ours, "--processes=2", "--concurrency=4", count=2 * _JOBS),
    "process-pool": partial(_ours, "--pool=processes"),
    "atomic": partial(_ours, job="save_order_atomic"),
    "group": partial(_ours, count=_SERIAL_JOBS, group="one"),
    "limit": partial(_ours, job="save_order_limited", count=_SERIAL_JOBS),
    "chain": _chain,
    "celery": _celery,
}
