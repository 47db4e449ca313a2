"""``brokers``: the cost of publishing an event, relay throughput, and Celery's fast lane."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import monotonic, perf_counter, sleep
from typing import Any, Final

import psycopg
from celery import Celery
from django.db import transaction
from django.test import override_settings

from django_pgjobs import enqueue_many
from django_pgjobs.celery import send
from django_pgjobs.store.connections.sessions import connect
from tools.recommended import RECOMMENDED

from .context import Context
from .database import our_database
from .processes import python, running
from .rows import analyze, clear
from .worker import finished_rate, worker

#: Its broker is in CELERY_BROKER_URL.
app: Final = Celery("benchmarks", include=["django_pgjobs.celery.consumer"])
app.conf.CELERY_DB_REUSE_MAX = 1000

#: The number of events, and a function from an event's number to its key.
_KEYS: Final[dict[str, tuple[int, Callable[[int], str | None]]]] = {
    "no key": (10_000, lambda number: None),
    "1,000 keys": (5_000, lambda number: str(number % 1_000)),
    "one key": (500, lambda number: "one"),
}


def run(context: Context) -> None:
    """Run the benchmark against each test broker that is installed."""
    from tests.outbox.brokers import BROKERS  # noqa: PLC0415

    with (
        our_database(context.server_url, "brokers"),
        connect("default", "benchmark") as connection,
    ):
        connection.execute("SET statement_timeout = 0")
        _measure_callers(context)
        # The tests' Kafka and SQS are emulators, so their speed is meaningless.
        for name in ("redis", "rabbitmq", "nats"):
            program, make = BROKERS[name]
            if shutil.which(program) is None:
                print(f"brokers: {name} is left out, there is no {program}")
                continue
            with TemporaryDirectory() as folder, make(Path(folder)) as broker:
                try:
                    rates = _relay_rates(context, connection, broker.settings)
                    context.report.add("relay", {"broker": name, **rates})
                    if name == "redis":
                        _measure_lane(context, connection, broker.server.url)
                finally:
                    broker.server.kill()
    table = context.report.print_table
    table("publish", "brokers: a transaction, 1 client", ["it writes", "µs", "a second"])
    table("relay", "brokers: events/s of one worker", ["broker", *_KEYS])
    table("lane", "brokers: jobs that do nothing, one process", ["way", "jobs/s", "bytes of WAL"])


def _measure_callers(context: Context) -> None:
    from django_pgjobs.outbox import publish  # noqa: PLC0415

    from .jobs import nothing  # noqa: PLC0415

    ways: dict[str, Callable[[int], object]] = {
        "a job": lambda number: None,
        "a job and an event": lambda number: publish("orders.placed", number, to="events"),
        "a job and an event with a key": lambda number: publish(
            "orders.placed", number, to="events", key=str(number)
        ),
    }
    times: dict[str, list[float]] = {name: [] for name in ways}
    # Callers never connect to it.
    target = {"BACKEND": "django_pgjobs.outbox.message_queues.MessageQueue", "URL": "amqp://"}
    with override_settings(PGJOBS={**RECOMMENDED, "OUTBOX": {"events": target}}):
        for number in range(context.pick(2_000, 200)):
            for name, also in ways.items():
                began = perf_counter()
                with transaction.atomic():
                    nothing.enqueue()
                    also(number)
                times[name].append(perf_counter() - began)
    for name, seconds in times.items():
        row = {"it writes": name, "µs": median(seconds) * 1e6, "a second": 1 / median(seconds)}
        context.report.add("publish", row)


def _relay_rates(
    context: Context, connection: psycopg.Connection[Any], target: dict[str, Any]
) -> dict[str, float]:
    from django_pgjobs.outbox import new_event  # noqa: PLC0415

    settings, rates = {"OUTBOX": {"events": target}}, {}
    for name, (count, key_of) in _KEYS.items():
        events = count // context.pick(1, 5)
        clear(connection)
        connection.execute("TRUNCATE job_places, job_seats")
        with override_settings(PGJOBS={**RECOMMENDED, **settings}):
            enqueue_many(
                new_event("orders.placed", {"order_id": number}, to="events", key=key_of(number))
                for number in range(events)
            )
        analyze(connection)
        with worker("--maintain", settings=settings):
            rates[name] = finished_rate(connection, events, at_most=60)
    return rates


def _measure_lane(context: Context, connection: psycopg.Connection[Any], url: str) -> None:
    from .jobs import nothing  # noqa: PLC0415

    jobs, app.conf.broker_url = context.pick(3_000, 600), url
    lane = {"CELERY_APP": f"{__name__}.app", "CELERY_QUEUES": ["default"]}
    celery = running(
        python("-m", "celery", "--quiet", "--app", __name__, "worker", "-Qdefault", "-c1"),
        environment={"CELERY_BROKER_URL": url, "BENCHMARK_PGJOBS": json.dumps(lane)},
    )
    for way, settings, consumer in (("PostgreSQL", {}, worker()), ("fast lane", lane, celery)):
        clear(connection)
        ((before,),) = connection.execute("SELECT pg_current_wal_lsn()")
        with override_settings(PGJOBS={**RECOMMENDED, **settings}):
            for _ in range(jobs):
                send(nothing.prepare())
        with consumer:
            until, last = monotonic() + 120, "SELECT FROM jobs_completed OFFSET %s"
            while monotonic() < until and not connection.execute(last, [jobs - 1]).fetchall():
                sleep(0.2)
        rate = finished_rate(connection, jobs, at_most=1)
        # The vacuum work that the jobs cause is part of their cost.
        connection.execute("VACUUM jobs_active")
        ((written,),) = connection.execute("SELECT pg_current_wal_lsn() - %s", [before])
        context.report.add(
            "lane", {"way": way, "jobs/s": rate, "bytes of WAL": int(written / jobs)}
        )
