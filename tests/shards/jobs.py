"""Jobs for the shard tests."""

from __future__ import annotations

from datetime import timedelta

from django_pgjobs import JobContext, job


@job
def where(context: JobContext, number: int = 0) -> str:
    return context.database


@job(atomic=True)
def hand_on(context: JobContext, tenant: int) -> None:
    where.using(tenant=tenant).enqueue()


@job
def call_home() -> None:
    where.using(tenant=0).enqueue()


@job(max_attempts=1)
def fail() -> None:
    raise RuntimeError("No stock.")


@job
def gather(context: JobContext) -> list[str]:
    return [parent.result for parent in context.parents]


@job
def resume(context: JobContext) -> str:
    if context.cursor is None:
        context.save_cursor(context.database)
        raise RuntimeError("Interrupted.")
    return f"from {context.cursor} to {context.database}"


@job(unique_by=[], unique_for=timedelta(hours=1))
def hourly() -> None:
    pass
