"""Fail a job, and read what became of those that wait for it."""

from __future__ import annotations

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import Outcome


def ids(jobs) -> list[int]:
    return [job.id for job in jobs]


def held() -> dict[int, str]:
    return dict(ActiveJob.objects.filter(status="blocked").values_list("id", "held_by"))


def fate(job) -> tuple[str, str | None]:
    return CompletedJob.objects.values_list("status", "error_message").get(pk=job.id)


def die(worker, job) -> None:
    worker.fail(job, outcome=Outcome.FAILED, may_retry=False)
