"""``handlers``: one worker process against two, with handlers that use the ORM."""

from __future__ import annotations

from statistics import median
from time import monotonic, sleep
from typing import Any, Final

import psycopg

from django_pgjobs import enqueue_many
from django_pgjobs.store.connections.sessions import connect

from .context import Context
from .database import our_database
from .rows import clear
from .worker import worker

#: The number of processes, and the concurrency of each.
VARIANTS: Final = ((1, 50), (2, 25))

#: The orders that handlers share. There are enough that lock waits are rare.
_ORDERS: Final = 1_000

#: Without the first tenth, during which processes start and connect.
_RATE: Final = """
SELECT (count(*) - 1) / extract(epoch FROM max(completed_at) - min(completed_at))::float8
FROM (
    SELECT completed_at
    FROM jobs_completed
    ORDER BY completed_at
    OFFSET (SELECT count(*) / 10 FROM jobs_completed)
) AS steady
"""


def run(context: Context) -> None:
    """Measure, print and record jobs/s."""
    with (
        our_database(context.server_url, "handlers"),
        connect("default", "benchmark") as connection,
    ):
        _make_orders()
        rates: dict[tuple[int, int], list[float]] = {variant: [] for variant in VARIANTS}
        for _ in range(context.pick(3, 2)):
            for variant in VARIANTS:
                rates[variant].append(_rate(connection, *variant, context.pick(3_000, 1_000)))
    for (processes, concurrency), values in rates.items():
        base = rates[VARIANTS[0]]
        row = {
            "processes": processes,
            "threads in each": concurrency,
            "jobs/s": median(values),
            "ratio": median(mine / first for mine, first in zip(values, base, strict=True)),
        }
        context.report.add("handlers", row)
    context.report.print_table(
        "handlers",
        "handlers: one ORM get, one save in atomic(), 10 ms of sleep",
        ["processes", "threads in each", "jobs/s", "ratio"],
    )


def _make_orders() -> None:
    from .models import Order  # noqa: PLC0415

    Order.objects.bulk_create(Order(id=number) for number in range(_ORDERS))


def _rate(
    connection: psycopg.Connection[Any], processes: int, concurrency: int, jobs: int
) -> float:
    from .jobs import save_order  # noqa: PLC0415

    clear(connection)
    enqueue_many(save_order.prepare(order_id=number % _ORDERS) for number in range(jobs))
    with worker(f"--processes={processes}", f"--concurrency={concurrency}"):
        until = monotonic() + 120
        while connection.execute("SELECT FROM jobs_active LIMIT 1").fetchall():
            assert monotonic() < until, "The worker does not finish."
            sleep(0.1)
    ((rate,),) = connection.execute(_RATE).fetchall()
    return float(rate)
