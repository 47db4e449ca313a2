"""What type checkers say about jobs. `make types` runs mypy and pyright on it.

A line with an ignore comment must have that error, because an unused ignore is an error too.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any, assert_type
from uuid import UUID

from django.contrib.auth.models import Group

from django_pgjobs import ChunkedJob, EnqueuedJob, Job, JobContext, JobRequest, enqueue, job
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule, JobAttempt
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


@job
async def count_orders(merchant_id: int) -> int:
    return merchant_id


@job
def returns_anything(order_id: int) -> Any:
    return order_id


def results() -> None:
    assert_type(bare.enqueue(1).result, str | None)
    assert_type(bare_with_context.using(delay=1).enqueue(1).result, int | None)
    assert_type(count_orders.enqueue(1).result, int | None)
    assert_type(import_orders.enqueue(merchant_id=1).result, int | None)
    assert_type(bare.find(order_id=1), EnqueuedJob[str] | None)
    returns_anything(1).upper()


def annotations_without_the_result() -> tuple[EnqueuedJob, JobRequest[...], Job[..., str]]:
    return bare.enqueue(1), bare.using(priority=1), bare


def managers() -> None:
    assert_type(CompletedJob.objects.of_tenant(7).first(), CompletedJob | None)
    assert_type(ActiveJob.objects.filter(priority=1).pending().get(), ActiveJob)
    assert_type(ActiveJob.objects.db_manager("jobs").of_job(bare).get(), ActiveJob)
    assert_type(JobAttempt.objects.first(), JobAttempt | None)
    assert_type(CronSchedule.objects.get(name="nightly"), CronSchedule)


def tenants(key: UUID, customer: Group) -> None:
    send_receipt.using(tenant=key).enqueue(order_id=1)
    enqueue("shop.mail", tenant=customer)
    UnfinishedFilter(tenant=customer)


def what_fits() -> None:
    assert_type(bare.enqueue(1, note="x"), EnqueuedJob[str])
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
    assert_type(await send_receipt.aenqueue(order_id=1), EnqueuedJob[None])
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
    import_orders.enqueue(merchant_id="x")  # type: ignore[call-overload]  # pyright: ignore[reportCallIssue, reportArgumentType]
    send_receipt(order_id="x")  # type: ignore[arg-type]  # pyright: ignore[reportArgumentType]
