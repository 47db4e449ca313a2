"""``manage.py pgjobs_list``: print the newest jobs, unfinished or finished."""

from __future__ import annotations

from argparse import ArgumentParser
from collections import defaultdict
from heapq import merge
from itertools import islice
from typing import Any, Final

from django.db.models.fields.json import KT
from django.db.models.lookups import In
from django.utils.text import Truncator

from ...models import ActiveJob, CompletedJob, JobAttempt
from ...models.steps import current_waits, is_waiting
from ...monitoring.database.schema import require_schema
from ...monitoring.durations import local_time
from ...monitoring.jobs.steps import count_waits
from ...monitoring.tenant_keys import tenant_labels_for_jobs
from ...operations.job_names import selected_names
from ...operations.tenant_names import format_tenant
from ...schema.job_meta import TASK_ID
from ...states import FINAL, JobStatus
from ..arguments import add_job_filter_options, add_period_options, check_period, positive
from ..job_facts import (
    LARGE_COLUMNS,
    add_status_option,
    most_relevant_time,
    shown_status,
    summarize_job,
)
from ..names import check_queues, resolve_jobs
from ..options import Many
from ..output import as_json, write_table
from ..shard_command import ShardCommand

_FILTERS: Final = {
    "status": "status",
    "queue": "queue_name",
    "job": "job_name",
    "tenant": "tenant_id",
}

#: The most characters of an error in the table.
_ERROR_WIDTH: Final = 80


class Command(ShardCommand):
    help = "List finished and unfinished jobs, newest first."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_status_option(parser, JobStatus)
        add_job_filter_options(parser)
        parser.add_argument(
            "--task-id", action=Many, metavar="ID", help="Only the Celery tasks with these ids."
        )
        parser.add_argument(
            "--wait", action=Many, metavar="NAME", help="Only the workflows at these waits."
        )
        parser.add_argument(
            "--count-waits",
            action="store_true",
            help="Instead of the jobs, list each wait with its number of workflows.",
        )
        add_period_options(parser, "enqueued (if finished: finished)")
        parser.add_argument(
            "--limit", type=positive, default=50, help="Maximum number of jobs. Defaults to 50."
        )

    def prepare(self, options: dict[str, Any]) -> dict[str, Any]:
        check_period(options)
        check_queues(options["queue"], self.warn)
        names = resolve_jobs(options["job"], self.warn)
        return options | {"job": [stored for name in names for stored in selected_names(name)]}

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema()
        if options["count_waits"]:
            self._write_wait_counts(options)
            return
        jobs = _read_newest_jobs(options)
        errors = _read_errors(jobs)
        waits = _read_waits(jobs)
        if options["json"]:
            self.stdout.write(
                as_json(
                    [
                        summarize_job(job) | {"error": errors[job.pk], "waits": waits[job.pk]}
                        for job in jobs
                    ]
                )
            )
            return
        titles = ("ID", "STATUS", "TIME", "QUEUE", "TENANT", "JOB", "WAIT", "ERROR")
        names = tenant_labels_for_jobs(jobs, shows_payloads=True)
        rows = (_job_row(job, waits[job.pk], errors[job.pk], names) for job in jobs)
        write_table(self.stdout, titles, rows)

    def _write_wait_counts(self, options: dict[str, Any]) -> None:
        counts = count_waits(_select(ActiveJob, "created_at", options))
        if options["wait"]:
            counts = counts.filter(name__in=options["wait"])
        rows = counts[: options["limit"]]
        if options["json"]:
            self.stdout.write(as_json([{"wait": name, "jobs": jobs} for name, jobs in rows]))
        else:
            write_table(self.stdout, ("WAIT", "JOBS"), rows)


def _job_row(
    job: ActiveJob | CompletedJob, waits: list[str], error: str | None, names: dict[int, str]
) -> Any:
    event, time = most_relevant_time(job)
    return (
        job.pk,
        shown_status(job.status),
        f"{event:8} {local_time(time):%Y-%m-%d %H:%M:%S}",
        job.queue_name,
        format_tenant(job.tenant_id, names) if job.tenant_id else None,
        job.job_name,
        ", ".join(waits) or None,
        error and Truncator(" ".join(error.split())).chars(_ERROR_WIDTH),
    )


def _read_newest_jobs(options: dict[str, Any]) -> list[ActiveJob | CompletedJob]:
    statuses = options["status"] or list(JobStatus)
    # Query a table only if it can have one of the statuses.
    querysets = []
    if any(status not in FINAL for status in statuses):
        querysets.append(_select_newest(ActiveJob, "created_at", options))
    if any(status in FINAL for status in statuses) and not options["wait"]:
        querysets.append(_select_newest(CompletedJob, "completed_at", options))
    newest = merge(*querysets, key=lambda job: job.pk, reverse=True)
    # A job that finished between the two queries is in both. The later row wins.
    return list(islice({job.pk: job for job in newest}.values(), options["limit"]))


def _select_newest(model: type[Any], time_column: str, options: dict[str, Any]) -> Any:
    """Return a queryset of the newest jobs in one table that match the options."""
    large = (field.name for field in model._meta.fields if field.name in LARGE_COLUMNS)
    return _select(model, time_column, options).defer(*large).order_by("-pk")[: options["limit"]]


def _select(model: type[Any], time_column: str, options: dict[str, Any]) -> Any:
    filters = {
        f"{column}__in": options[name] for name, column in _FILTERS.items() if options[name]
    }
    if options["since"]:
        filters[f"{time_column}__gte"] = options["since"]
    if options["until"]:
        filters[f"{time_column}__lt"] = options["until"]
    jobs = model.objects.filter(**filters)
    if task_ids := options["task_id"]:
        jobs = jobs.filter(In(KT(f"meta__{TASK_ID}"), task_ids))
    if options["wait"]:
        jobs = jobs.filter(is_waiting(name__in=options["wait"]))
    return jobs


def _read_waits(jobs: list[ActiveJob | CompletedJob]) -> defaultdict[int, list[str]]:
    """Return the names of the waits that each job is suspended at, by id."""
    ids = [job.pk for job in jobs if job.status == JobStatus.RETRYABLE]
    waits = current_waits(job_id__in=ids).order_by("position")
    names = defaultdict(list)
    for job_id, name in waits.values_list("job_id", "name"):
        names[job_id].append(name)
    return names


def _read_errors(jobs: list[ActiveJob | CompletedJob]) -> dict[int, str | None]:
    """Return each job's latest error since its last redrive, by id."""
    # A finished job has its error in its own row. For an unfinished one, read its latest attempt
    # with an error. A redrive increases the generation, so ignore an attempt from an earlier one.
    generations = {
        job.pk: job.generation for job in jobs if isinstance(job, ActiveJob) and job.claims
    }
    attempts = JobAttempt.objects.filter(job_id__in=generations, error_class__isnull=False)
    last_attempts = (
        attempts.defer("traceback", "log").order_by("job_id", "-claim").distinct("job_id")
    )
    rows: dict[int, Any] = {job.pk: job for job in jobs if isinstance(job, CompletedJob)}
    rows |= {
        attempt.job_id: attempt
        for attempt in last_attempts
        if attempt.generation == generations[attempt.job_id]
    }
    return {job.pk: _format_error(rows[job.pk]) if job.pk in rows else None for job in jobs}


def _format_error(row: CompletedJob | JobAttempt) -> str | None:
    return ": ".join(filter(None, (row.error_class, row.error_message))) or None
