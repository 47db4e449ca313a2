"""The jobs of ``width``: one for each feature."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from importlib import import_module
from typing import Any, Final

import django
from django.contrib.auth.models import Group, Permission
from django.db import transaction

from django_pgjobs import Backoff, JobContext, Limit, job

_MOMENT: Final = timedelta(milliseconds=1)
_tasks: Final = import_module("django.tasks" if django.VERSION >= (6, 0) else "django_tasks")


@dataclass
class Line:
    """A typed argument."""

    product: str
    price: Decimal
    day: date


def make_lines(size: int) -> list[Line]:
    """Return an argument for ``typed``."""
    return [Line(f"Book {n}", Decimal("12.50"), date(2026, 3, 1)) for n in range(size)]


def make_dicts(size: int) -> list[dict[str, Any]]:
    """Return the same as JSON."""
    return [{"product": f"Book {n}", "price": "12.50", "day": "2026-03-01"} for n in range(size)]


@_tasks.task
def task(value: Any) -> None:
    """Do nothing, as a Django task."""


@job
def plain(number: int) -> None:
    """Do nothing."""


@job
def query(number: int) -> None:
    """Run one query."""
    Group.objects.filter(pk=number).first()


@job
def untyped(lines: list[dict[str, Any]]) -> None:
    """Take JSON."""


@job
def typed(lines: list[Line]) -> None:
    """Take objects."""


@job(encrypt=True)
def encrypted(value: Any) -> None:
    """Take a secret."""


@job(pool="processes")
def in_process(number: int) -> None:
    """Do nothing, in a child process."""


@job
async def in_loop(number: int) -> None:
    """Do nothing, in the event loop."""


@job
def result(number: int) -> dict[str, int]:
    """Return a result."""
    return {"number": number}


@job(max_attempts=1)
def once(number: int) -> None:
    """Run at most once."""


@job(atomic=True)
def atomic(number: int) -> None:
    """Complete in the handler's transaction."""


@job(unique_by="number")
def unique(number: int) -> None:
    """Hold a unique key until the job finishes."""


@job(unique_by="number", unique_for=timedelta(hours=1))
def throttled(number: int) -> None:
    """Hold a unique key for an hour."""


@job(unique_by="number", debounce=_MOMENT)
def debounced(number: int) -> None:
    """Wait for a later enqueue, which never comes."""


@job(unique_by="number", debounce=timedelta(hours=1))
def postponed(number: int) -> None:
    """Wait long enough for a later enqueue."""


@job(group_by="number")
def grouped(number: int) -> None:
    """Run in a group of its own."""


@job(concurrency=5)
def limited(number: int) -> None:
    """Run within a concurrency limit that a burst fills."""


@job(limits=[Limit("api", per_second=100_000)])
def rate_limited(number: int) -> None:
    """Run within a rate limit that is never reached."""


@job(limits=[Limit("each", concurrency=1, by="number")])
def limited_by_key(number: int) -> None:
    """Run within a limit of its own."""


@job(breaker="bank")
def guarded(number: int) -> None:
    """Run behind a closed circuit breaker."""


@job
def report_failure(context: JobContext, number: int | None = None) -> None:
    """Serve as a failure hook."""


@job(on_failure=report_failure)
def hooked(number: int) -> None:
    """Succeed, so that the hook isn't needed."""


@job
def progress(context: JobContext, calls: int) -> None:
    """Report progress."""
    for done in range(calls):
        context.progress(done, calls)


def _run_steps(context: JobContext, steps: int) -> None:
    for number in range(steps):
        context.step(f"step {number}", lambda: 1)


@job
def workflow(context: JobContext, steps: int) -> None:
    """Run durable steps."""
    _run_steps(context, steps)


@job(unique_by="number")
def unique_workflow(context: JobContext, number: int) -> None:
    """Run durable steps, in a workflow that a later enqueue could replace."""
    _run_steps(context, 50)


@job
def spawn(number: int) -> None:
    """Enqueue another job."""
    plain.enqueue(number)


@job
def grow(context: JobContext, number: int) -> None:
    """Add a job to its own batch."""
    plain.using(batch=context.batch).enqueue(number)


@job(backoff=Backoff(base=_MOMENT, cap=_MOMENT))
def flaky(context: JobContext, number: int) -> None:
    """Fail the first attempt."""
    if context.attempt == 1:
        raise ConnectionError("The other side does not answer.")


@job
def save(number: int) -> None:
    """Read a row and save it, in a transaction."""
    with transaction.atomic():
        Permission.objects.get(pk=number % 20 + 1).save()


@job(concurrency=1)
def save_alone(number: int) -> None:
    """Do the same, one job at a time."""
    save.definition.function(number)
