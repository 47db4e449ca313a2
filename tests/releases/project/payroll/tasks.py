"""Celery tasks, which run as jobs since format 3. Earlier releases don't import this module."""

from __future__ import annotations

from celery import Celery

from payroll.jobs import note

app = Celery("payroll")
app.conf.update(
    broker_transport="django_pgjobs.celery:Transport",
    result_backend="django_pgjobs.celery:ResultBackend",
    worker_pool="threads",
)


@app.task
def count_hours(hours):
    note(f"hours {hours}")
    return hours


@app.task
def add_hours(hours):
    note(f"total hours {sum(hours)}")
