"""The Celery app of ``celery`` and ``handlers``. The environment chooses its broker."""

from __future__ import annotations

import os
from functools import cache
from time import monotonic
from typing import Any

from celery import Celery
from django.db import connection

#: The variable with the path of the file in which each task records when it ended.
ENDS = "BENCHMARK_ENDS"


def make_app(broker: str, *, acks_late: bool, is_tuned: bool = True) -> Any:
    """Return an app, by default tuned for short tasks. An empty ``broker`` is our transport."""
    app = Celery("benchmarks", broker=broker or None, set_as_current=False)
    app.conf.update(
        broker_transport=None if broker else "django_pgjobs.celery:Transport",
        task_acks_late=acks_late,
    )
    if is_tuned:
        app.conf.update(
            task_ignore_result=True,
            worker_prefetch_multiplier=64,
            # Otherwise Celery closes the database connection after each task.
            CELERY_DB_REUSE_MAX=1_000_000,
        )
    app.task(name="work", shared=False)(work)
    app.task(name="save_order", shared=False)(save_order)
    return app


def work(*, queries: int, order_id: int | None) -> None:
    """Run some queries, save an order if there is one, and record the time."""
    for _ in range(queries):
        with connection.cursor() as cursor:
            cursor.execute("SELECT 1")
    if order_id is not None:
        save_order(order_id=order_id)
    os.write(_open_ends(), f"{monotonic():019.6f}\n".encode())


def save_order(*, order_id: int) -> None:
    """Call the handler of the job with this name."""
    # Celery imports this module before it sets up Django.
    from . import jobs  # noqa: PLC0415

    jobs.save_order.definition.function(order_id=order_id)


@cache
def _open_ends() -> int:
    return os.open(os.environ[ENDS], os.O_WRONLY | os.O_APPEND)


app = make_app(
    os.environ.get("BENCHMARK_BROKER", ""),
    acks_late="BENCHMARK_ACKS_LATE" in os.environ,
    is_tuned="BENCHMARK_UNTUNED" not in os.environ,
)
