"""What type checkers say about jobs. `make types` runs mypy and pyright on it.

A line with an ignore comment must have that error, because an unused ignore is an error too.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any, assert_type
from uuid import UUID

from django.contrib.auth.models import Group

from django_pgjobs import ChunkedJob, EnqueuedJob, JobContext, enqueue, job
from django_pgjobs.operations import UnfinishedFilter


@job
def bare(order_id: int, *, note: str = "") -> str:
    return note * order_id


@job(queue="email", max_attempts=5)
def send_receipt(*, order_id: int) -> None:
    print(order_id)


@job
def bare_with_context(context: JobContext, order_id: int) -> int:
    return context.attempt + order_id


@job(timeout=timedelta(minutes=1))
async def import_orders(context: JobContext, *, merchant_id: int) -> int:
    return context.attempt + merchant_id


@job
def unannotated(order_id, note=""):
    return order_id, note


@job(queue="fast")
def unannotated_with_context(context, order_id):
    return context, order_id


@job
def takes_anything(value: Any, note: str = "") -> None:
    print(value, note)


@job(chunk=100)
def index_orders(jobs: list[ChunkedJob]) -> int:
    return len(jobs)


def tenants(key: UUID, customer: Group) -> None:
    send_receipt.using(tenant=key).enqueue(order_id=1)
    enqueue("shop.mail", tenant=customer)
    UnfinishedFilter(tenant=customer)


def what_fits() -> None:
    assert_type(bare.enqueue(1, note="x"), EnqueuedJob)
    send_receipt.enqueue(order_id=1)
    send_receipt.using(delay=60, expires="2 hours").enqueue(order_id=1)
    send_receipt.using(queue="fast", delay=timedelta(hours=1)).enqueue(order_id=1)
    send_receipt.using(after=bare.enqueue(1), tags=["vip"]).prepare(order_id=1)
    bare_with_context.enqueue(1)
    import_orders.using(priority=3).enqueue(merchant_id=1)
    unannotated.enqueue(order_id=1, note="x")
    unannotated.enqueue(1)
    unannotated_with_context.enqueue(order_id=1)
    takes_anything.enqueue(value=1, note="x")
    index_orders.enqueue(order_id=1)
    assert_type(index_orders([ChunkedJob(id=1, name="x")]), int)
    assert_type(bare(1), str)
    assert_type(bare_with_context(JobContext(id=1, name="x"), 1), int)
    enqueue("shop.jobs.send_receipt", {"order_id": 1}, queue="fast")


async def what_fits_in_async_code() -> None:
    assert_type(await send_receipt.aenqueue(order_id=1), EnqueuedJob)
    assert_type(await import_orders(JobContext(id=1, name="x"), merchant_id=1), int)


async def what_does_not_fit() -> None:
    send_receipt.enqueue(order_id="x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    send_receipt.enqueue(order=1)  # type: ignore[call-arg]  # pyright: ignore[reportCallIssue]
    send_receipt.enqueue()  # type: ignore[call-arg]  # pyright: ignore[reportCallIssue]
    send_receipt.prepare(order_id="x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    await send_receipt.aenqueue(order_id="x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    send_receipt.using(priority=1).enqueue(order_id="x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    send_receipt.using(delay=[3])  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    send_receipt.using(priorty=3)  # type: ignore[call-arg]  # pyright: ignore[reportCallIssue]
    bare_with_context.enqueue("x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    import_orders.enqueue(merchant_id="x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
    send_receipt(order_id="x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
