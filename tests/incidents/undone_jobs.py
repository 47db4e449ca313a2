"""The jobs and tasks of undone_plays.py. Release 2.0 is the broken one."""

from __future__ import annotations

from celery import Celery
from celery.exceptions import Ignore

from django_pgjobs import JobContext, Snooze, job
from tests.incidents.jobs import IS_BROKEN

app = Celery(set_as_current=False)
app.conf.update(
    broker_transport="django_pgjobs.celery:Transport",
    result_backend="django_pgjobs.celery:ResultBackend",
)


@job
def poll() -> None:
    if IS_BROKEN:
        raise Snooze(1)


@job
def approve(context: JobContext) -> None:
    context.receive("decision")


@job
def settle(context: JobContext) -> None:
    context.wait_for_job("wait", context.receive("other").value)


@app.task
def member(fault: str = "") -> int:
    if IS_BROKEN and fault:
        raise Ignore if fault == "ignore" else KeyError("vat_rate")
    return 1


@app.task
def body(values: list[int]) -> None:
    assert values == [1, 1]
