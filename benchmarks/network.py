"""``network``: round trips, and rates when the server is a millisecond away."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from statistics import median
from time import perf_counter
from typing import Any, Final
from urllib.parse import urlsplit

import psycopg
from django.db import connection, transaction

from django_pgjobs import enqueue_batch, enqueue_many
from tools.machine import LOOPBACK

from .context import Context
from .database import our_database
from .distance import Distance
from .peers import comparing
from .peers.adapters.driving import BATCH
from .peers.catalogue import OURS, PEERS
from .processes import wait_until
from .worker import worker

#: Seconds added to a round trip: within a region, and between regions.
_NEAR: Final = 0.001
_FAR: Final = 0.04

#: Nothing is shared between jobs, and two queues are checked in vain.
_WORST_CASE: Final = ("--concurrency=1", "--queues=default,second,third")

_PEERS: Final = ("pgqueuer", "procrastinate")

#: The calls that a count is the mean of, after as many to warm up.
_CALLS: Final = 20

_ENDS: Final = """
SELECT extract(epoch FROM completed_at)::float8
FROM jobs_completed
WHERE status = 'completed'
ORDER BY 1
"""


def run(context: Context) -> None:
    """Measure, print and record our jobs and enqueues, and then other queues."""
    if urlsplit(context.server_url).hostname not in {LOOPBACK, "localhost"}:
        print("network is left out: it adds the distance itself, and needs a server on loopback")
        return
    _measure_jobs(context)
    _count_enqueues(context)
    _compare(context)


def _measure_jobs(context: Context) -> None:
    for name, fill in _BACKLOGS.items():
        far, _ = _drain(context, partial(fill, context.pick(45, 18)), _FAR, *_WORST_CASE)
        near, rate = _drain(context, partial(fill, context.pick(600, 90)), _NEAR)
        row = {"job": name, "trips, 40 ms": far, "trips, 1 ms": near, "jobs/s, 1 ms": rate}
        context.report.add("network_jobs", row)
    context.report.print_table(
        "network_jobs",
        "network: round trips per job, on all connections, with CONN_MAX_AGE = 0 "
        "(40 ms: one slot and three queues; 1 ms: defaults)",
        ["job", "trips, 40 ms", "trips, 1 ms", "jobs/s, 1 ms"],
    )


def _drain(
    context: Context, fill: Callable[[], None], seconds: float, *options: str
) -> tuple[float, float]:
    """Run a worker on a backlog. Return the round trips per job, and the jobs per second."""
    with (
        our_database(context.server_url, "network") as url,
        Distance(url, seconds) as distance,
        psycopg.connect(url, autocommit=True) as direct,
    ):
        fill()
        direct.execute("ANALYZE jobs_active, job_places, job_dependencies")
        with worker(*options, log_level="ERROR", conn_max_age=0, url=distance.url_for(url)):
            wait_until(lambda: not direct.execute("SELECT FROM jobs_active LIMIT 1").fetchall())
        ends = [at for (at,) in direct.execute(_ENDS)]
    # Without the first third, during which the worker connects and prepares its statements.
    first, *others = ends[len(ends) // 3 :]
    trips = sum(first < at <= others[-1] for at in distance.trips)
    return trips / len(others), len(others) / (others[-1] - first)


def _fill(job: str, count: int, **using: Any) -> None:
    from . import jobs  # noqa: PLC0415

    enqueue_many(getattr(jobs, job).using(**using).prepare() for _ in range(count))


def _fill_chain(count: int) -> None:
    from .jobs import nothing  # noqa: PLC0415

    with transaction.atomic():
        last = nothing.enqueue()
        for _ in range(count - 1):
            last = nothing.using(after=last).enqueue()


_BACKLOGS: Final[Mapping[str, Callable[[int], None]]] = {
    "one query": partial(_fill, "query"),
    "one query, atomic": partial(_fill, "query_atomic"),
    "handoff in a chain": _fill_chain,
    "handoff in a group": partial(_fill, "nothing", group="one"),
    "handoff under a limit": partial(_fill, "nothing_limited"),
}


def _count_enqueues(context: Context) -> None:
    with (
        our_database(context.server_url, "network") as url,
        Distance(url, _NEAR) as distance,
        _connected_through(distance),
    ):
        for name, enqueue in _enqueues().items():
            trips, rate = _count(distance, enqueue)
            context.report.add("network_enqueues", {"enqueue": name, "trips": trips, "/s": rate})
    context.report.print_table(
        "network_enqueues",
        "network: round trips per enqueue outside a transaction, and the rate at 1 ms",
        ["enqueue", "trips", "/s"],
    )


def _enqueues() -> dict[str, Callable[[], object]]:
    from celery import chord  # noqa: PLC0415

    from .celery_project import make_app  # noqa: PLC0415
    from .jobs import nothing  # noqa: PLC0415

    app = make_app("", acks_late=False)
    app.conf.update(result_backend="django_pgjobs.celery:ResultBackend", task_ignore_result=False)
    task = partial(app.tasks["work"].si, queries=0)
    return {
        "job": nothing.enqueue,
        "grouped job": nothing.using(group="one").enqueue,
        "batch of 3 with a callback": lambda: enqueue_batch(
            [nothing.prepare() for _ in range(3)], on_success=nothing.prepare()
        ),
        "Celery chord of 10": lambda: chord([task() for _ in range(10)], task()).apply_async(),
    }


@contextmanager
def _connected_through(distance: Distance) -> Iterator[None]:
    settings = connection.settings_dict
    direct, settings["PORT"] = settings["PORT"], distance.port
    connection.close()
    try:
        yield
    finally:
        connection.close()
        settings["PORT"] = direct


def _count(distance: Distance, call: Callable[[], object]) -> tuple[float, float]:
    """Return the round trips per call, and the calls per second."""
    for _ in range(_CALLS):
        call()
    before, times = len(distance.trips), []
    for _ in range(_CALLS):
        began = perf_counter()
        call()
        times.append(perf_counter() - began)
    return (len(distance.trips) - before) / _CALLS, 1 / median(times)


def _compare(context: Context) -> None:
    others = [peer for peer in PEERS if peer.name in _PEERS and peer.name in context.peers]
    with Distance(context.server_url, _NEAR) as distance, ExitStack() as stack:
        distant = replace(context, server_url=distance.url_for(context.server_url))
        with psycopg.connect(distant.server_url, autocommit=True) as probe:
            _, pings = _count(distance, lambda: probe.execute("SELECT 1"))
        entries = comparing.set_up(stack, distant, [OURS[0], *others])
        for entry in comparing.working(entries):
            with entry.guarded():
                _count_peer(context, distance, entry)
        comparing.measure(distant, entries, turn=context.pick(2, 1), idle=context.pick(4, 2))
    for entry in entries:
        context.report.add("network_peers", comparing.row_of(entry) | {"ping ms": 1000 / pings})
    rates = ["jobs/s", "single enqueues/s", "p50 ms"]
    context.report.print_table(
        "network_peers",
        f"network: jobs that do nothing, at 1 ms (SELECT 1 takes {1000 / pings:.2f} ms)",
        ["queue", "version", "trips/job", "trips/enqueue", *rates, "problem"],
    )


def _count_peer(context: Context, distance: Distance, entry: comparing.Entry) -> None:
    """Count the round trips of a worker with a backlog, including its start, and of enqueues."""
    with (
        entry.program.copy(context.server_url) as near,
        psycopg.connect(near.url, autocommit=True) as direct,
    ):

        def left() -> int:
            ((count,),) = direct.execute(entry.peer.left.encode())
            return int(count)

        near.run("fill", str(BATCH))
        direct.execute("ANALYZE")
        program = replace(near, url=distance.url_for(near.url))
        jobs, before = left(), len(distance.trips)
        with program.worker():
            wait_until(lambda: not left())
            entry.figures["trips/job"].append((len(distance.trips) - before) / jobs)
        with program.producer() as request:
            trips, _ = _count(distance, partial(request, "stamp"))
            entry.figures["trips/enqueue"].append(trips)
