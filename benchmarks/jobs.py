"""Jobs of the benchmarks: some do nothing, some record their latency."""

from __future__ import annotations

from time import sleep

from django_pgjobs import JobContext, Limit, job

from .models import Order
from .peers.probe import RUN_TIME, note_start


@job
def nothing() -> None:
    """Do nothing."""


# Needs its own queue: a worker claims from a queue only while all its jobs' pools have room.
@job(queue="async")
async def nothing_async() -> None:
    """Do nothing, in the event loop."""


@job
def stamp(*, sent_at: float) -> None:
    """Record how long the job waited.

    Args:
        sent_at: when it was enqueued, on the machine's monotonic clock.
    """
    note_start(sent_at)
    sleep(RUN_TIME)


@job(queue="async")
async def stamp_async(*, sent_at: float) -> None:
    """Record how long the job waited, in the event loop.

    Args:
        sent_at: as in ``stamp``.
    """
    note_start(sent_at)


@job
def hold(context: JobContext) -> None:
    """Occupy the worker until it stops."""
    while not context.is_stopping:
        sleep(0.5)


@job
def pause(*, seconds: float) -> None:
    """Sleep, to simulate waiting for another machine.

    Args:
        seconds: how long.
    """
    sleep(seconds)


@job
def numbered(*, number: int) -> None:
    """Do nothing with an argument.

    Args:
        number: any.
    """


@job
def carry(context: JobContext, *, text: str, failures: int) -> None:
    """Fail the given number of attempts, then do nothing with a string."""
    if context.attempt <= failures:
        raise ConnectionError("The other side does not answer.")


@job
def save_order(*, order_id: int) -> None:
    """Do what a small handler does: read a row and save it, in a transaction.

    Args:
        order_id: of the row.
    """
    Order.read_and_save(order_id)


@job(atomic=True)
def save_order_atomic(*, order_id: int) -> None:
    """Save an order in the transaction that completes the job."""
    save_order.definition.function(order_id=order_id)


@job(limits=[Limit("one", concurrency=1)])
def save_order_limited(*, order_id: int) -> None:
    """Save an order, one job at a time."""
    save_order.definition.function(order_id=order_id)


@job
def wait_for(context: JobContext, job_id: int) -> None:
    """Stay suspended until another job has finished."""
    context.wait_for_job("other", job_id)
