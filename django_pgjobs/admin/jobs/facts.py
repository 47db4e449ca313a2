"""Data that the job list loads once per page: last errors, typical run times and wait reasons."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Final

from django.db.models import Q, QuerySet
from django.db.models.functions import Right
from django.utils import timezone

from ...conf import get_connection
from ...models import ActiveJob, CompletedJob, JobWorker, QueueConfig
from ...models.steps import JobStep
from ...models.workers import is_unresponsive
from ...monitoring.jobs.obstacles import attempts_of
from ...monitoring.jobs.steps import find_step_retries, find_waits
from ...monitoring.wait_reasons import read_reasons
from ...states import FAILURES, JobStatus
from ...store.monitoring.jobs import UsualTime, read_usual_times

#: The states that a job's last attempt explains.
AFTER_FAILURE: Final = frozenset(
    {JobStatus.FAILED, JobStatus.RETRYABLE, JobStatus.DEAD, JobStatus.CANCELLED}
)

#: Characters to read from the end of a traceback, where the innermost frames are.
_TRACEBACK_TAIL_LENGTH: Final = 4_000

#: A step's failure is stored as a snooze. It is the only kind of snooze that has a fingerprint.
_IS_STEP_FAILURE: Final = Q(outcome="snoozed", fingerprint__isnull=False)

_RECENT: Final = timedelta(days=1)

#: The smallest sample that gives a typical run time.
_MIN_SAMPLE_SIZE: Final = 10


@dataclass(frozen=True, slots=True)
class RowDetails:
    """What the columns need to know about the jobs on a page.

    Attributes:
        now: When they were read.
        shows_payloads: The user may see payloads.
        is_limited: The user is limited to some tenants, so sees no workers or typical run times.
        attempts: The last unsuccessful attempt by job id, annotated with ``end_of_traceback``.
        usual: Typical run times by job name.
        obstacles: Why a pending job isn't being claimed, by job id.
        waits: The step that a suspended job is waiting in, by job id.
        step_retries: The step that a job is about to try again, by job id.
        unresponsive: The ids of workers that have missed two heartbeats.
        queues: The queues that have settings, or for a limited user those of the page's jobs.
        tenant_names: The names or keys of the jobs' tenants, by id.
    """

    now: datetime
    shows_payloads: bool
    is_limited: bool = False
    attempts: Mapping[int, Any] = field(default_factory=dict)
    usual: Mapping[str, UsualTime] = field(default_factory=dict)
    obstacles: Mapping[int, str] = field(default_factory=dict)
    waits: Mapping[int, JobStep] = field(default_factory=dict)
    step_retries: Mapping[int, JobStep] = field(default_factory=dict)
    unresponsive: frozenset[str] = frozenset()
    queues: Sequence[str] = ()
    tenant_names: dict[int, str] = field(default_factory=dict)


def read_row_details(
    jobs: Sequence[ActiveJob | CompletedJob],
    *,
    shows_payloads: bool,
    is_limited: bool,
    with_last_failures: bool = False,
) -> RowDetails:
    """Read the details for a page of jobs, in a fixed number of queries.

    With ``with_last_failures``, read each job's last failure, whatever has happened to it since.
    """
    failed = [job for job in jobs if with_last_failures or job.status in AFTER_FAILURE]
    pending = [job for job in jobs if job.status == JobStatus.PENDING]
    running = {job.job_name for job in jobs if job.status == JobStatus.RUNNING}
    unresponsive = JobWorker.objects.filter(is_unresponsive()).values_list("pk", flat=True)
    configured = QueueConfig.objects.values_list("pk", flat=True)
    attempts = last_attempts(failed, shows_payloads=shows_payloads)
    if with_last_failures:
        attempts = attempts.filter(Q(outcome__in=FAILURES) | _IS_STEP_FAILURE)
    return RowDetails(
        now=timezone.now(),
        shows_payloads=shows_payloads,
        is_limited=is_limited,
        attempts={attempt.job_id: attempt for attempt in attempts},
        usual={} if is_limited else find_usual_times(running),
        obstacles={pk: found[0].label for pk, found in read_reasons(pending).items() if found},
        waits=find_waits(jobs),
        step_retries=find_step_retries(jobs),
        unresponsive=frozenset(unresponsive),
        queues=[job.queue_name for job in jobs] if is_limited else list(configured),
    )


def last_attempts(
    jobs: Sequence[ActiveJob | CompletedJob], *, shows_payloads: bool
) -> QuerySet[Any]:
    """Return the last unsuccessful attempt of each job, annotated with ``end_of_traceback``."""
    hidden = ["traceback", "log"] + ([] if shows_payloads else ["error_message"])
    attempts: QuerySet[Any] = (
        attempts_of(jobs)
        .order_by("job_id", "-claim")
        .distinct("job_id")
        .defer(*hidden)
        .annotate(end_of_traceback=Right("traceback", _TRACEBACK_TAIL_LENGTH))
    )
    return attempts


def is_unusual(time: timedelta, usual: UsualTime | None) -> bool:
    """Return whether a job has been running much longer than is typical for its name."""
    return usual is not None and time > max(timedelta(seconds=10), 5 * usual.median)


def find_usual_times(names: set[str], *, most: int = 100) -> dict[str, UsualTime]:
    """Return the typical run time for each job name, from its ``most`` newest finished jobs."""
    connection = get_connection()
    recent = read_usual_times(connection, names, most=most, within=_RECENT)
    # For a name that had too few jobs in the last day, look further back.
    rare = names - {name for name, usual in recent.items() if usual.jobs >= _MIN_SAMPLE_SIZE}
    return recent | read_usual_times(connection, rare, most=most, within=None)
