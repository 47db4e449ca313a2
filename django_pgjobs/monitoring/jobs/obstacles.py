"""Find what keeps workers from claiming a job, and say what to do about it.

``pgjobs_why`` and the admin show the result. ``take_snapshot`` reads the state once. Then there is
one function for each possible obstacle, such as a locked row, which yields a sentence if that
obstacle applies. Pauses and caps need none: they are the snapshot's ``reasons``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from django.db.models import QuerySet

from ...conf import get_connection, get_settings
from ...definitions.registry import registry
from ...handler.errors import was_refused
from ...models import ActiveJob, Breaker, CompletedJob, JobAttempt, JobWorker
from ...operations.tenant_names import format_tenant
from ...schema.job_meta import TASK_ID
from ...states import JobStatus
from ...store.execute import Executor
from ...store.history import CLOCK_SKEW
from ...store.maintenance.upkeep import read_clock
from ...store.monitoring.jobs import (
    Locker,
    count_ahead,
    count_in_flight,
    find_lock_holder,
    find_locker,
)
from ...store.monitoring.server import read_only
from ...store.monitoring.workers import Vitals, read_vitals
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..status.job_problems import advice_on_refusal
from ..status.lateness import is_unknown_job
from ..status.problems import COUNT_AT_MOST, count_jobs
from ..wait_reasons import Obstacle, Reason, read_reasons
from .holds import explain_breaker, rounded_duration

#: How many job names are listed for busy workers.
_NAMES_LISTED: Final = 5


@dataclass(frozen=True, slots=True)
class Snapshot:
    """Everything that can delay one job, read in one transaction.

    Attributes:
        now: the server's time.
        workers: the workers that are responsive.
        reasons: the pauses, caps and missing workers that apply to the job.
        breakers: the breakers that are not closed, excluding per-key ones.
        locker: the session that has locked the job's row or, if it is running, blocks its handler.
        ahead: how many jobs are ahead of it, up to a bound.
        last_attempt: its latest unsuccessful attempt, if any.
        shows_errors: include error messages, which may contain private data.
        is_limited: the user is limited to some tenants, so hosts and operators are not named.
    """

    connection: Executor
    now: datetime
    vitals: Vitals
    workers: list[JobWorker]
    reasons: list[Reason]
    breakers: list[Breaker]
    locker: Locker | None
    ahead: int
    last_attempt: JobAttempt | None
    shows_errors: bool
    is_limited: bool

    def explain(self, *obstacles: Obstacle) -> list[str]:
        """Return a paragraph for each of these obstacles that applies."""
        reasons = (reason for reason in self.reasons if reason.obstacle in obstacles)
        return [reason.as_text(is_limited=self.is_limited) for reason in reasons]

    def shown_worker_id(self, worker_id: str | None) -> str | None:
        """Hide a worker id, which contains its host name, from a user limited to some tenants."""
        return "…" if self.is_limited else worker_id

    def workers_serving(self, queue: str) -> list[JobWorker]:
        """Return the workers that serve a queue and are not draining."""
        return [
            worker for worker in self.workers if queue in worker.queues and not worker.is_draining
        ]


def take_snapshot(
    job: ActiveJob | CompletedJob, *, shows_errors: bool, is_limited: bool
) -> Snapshot:
    """Read everything that can keep a job from being claimed."""
    settings = get_settings()
    connection = get_connection()
    attempts = attempts_of([job]).defer("traceback", "log").order_by("-claim")
    unkeyed_breakers = Breaker.objects.filter(keyed_by=None)
    find_session = find_lock_holder if job.status == JobStatus.RUNNING else find_locker
    with read_only(connection):
        last = attempts.first()
        is_moved = last and (last.job_name, last.queue_name) != (job.job_name, job.queue_name)
        if last and is_moved and was_refused(last.fingerprint):
            # The job was moved after a worker refused it, so that refusal no longer applies.
            last = None
        now = read_clock(connection).now
        return Snapshot(
            connection=connection,
            now=now,
            vitals=read_vitals(connection, lost_after=settings.lease_duration),
            # The same cutoff as in the statement list_workers and the admin's host list.
            workers=list(
                JobWorker.objects.filter(heartbeat_at__gte=now - settings.unresponsive_after)
            ),
            reasons=read_reasons([job])[job.pk],
            breakers=list(unkeyed_breakers.exclude(state=Breaker.State.CLOSED)),
            locker=find_session(connection, job.pk),
            ahead=count_ahead(connection, job.pk, limit=COUNT_AT_MOST),
            last_attempt=last,
            shows_errors=shows_errors,
            is_limited=is_limited,
        )


def describe_workers(snapshot: Snapshot, job: ActiveJob) -> str:
    """Return how many workers serve the queue of a job, and their free slots."""
    workers = snapshot.workers_serving(job.queue_name)
    free = sum(worker.free_for(job.queue_name) for worker in workers)
    text = ngettext(
        "%(workers)s with %(free)d free slot.", "%(workers)s with %(free)d free slots.", free
    )
    count = ngettext("%(count)d worker", "%(count)d workers", len(workers))
    return text % {"workers": count % {"count": len(workers)}, "free": free}


def attempts_of(jobs: Sequence[ActiveJob | CompletedJob]) -> QuerySet[Any]:
    """Return the attempts of jobs, with time bounds that let the planner skip partitions."""
    attempts = JobAttempt.objects.filter(job_id__in=[job.pk for job in jobs])
    if not jobs:
        return attempts
    finished = [job.completed_at for job in jobs if isinstance(job, CompletedJob)]
    if len(finished) == len(jobs):
        until = max(finished) + CLOCK_SKEW
        attempts = attempts.filter(finished_at__lt=until)
    return attempts.filter(finished_at__gt=min(job.created_at for job in jobs) - CLOCK_SKEW)


def explain_row_lock(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    """Yield a sentence if another session has locked the row of a job."""
    locker = snapshot.locker
    if locker is not None and snapshot.is_limited:
        text = _("Workers are skipping job #%(job)d because its row is locked.")
        yield text % {"job": job.pk}
    elif locker is not None:
        text = _(
            "Workers are skipping job #%(job)d because its row is locked by PostgreSQL process "
            "%(pid)d (application '%(application)s'), whose transaction has been open for "
            "%(time)s. To terminate that session (behind Pgpool-II, stop its client instead): "
            "SELECT pg_terminate_backend(%(pid)d)"
        )
        yield text % {
            "job": job.pk,
            "pid": locker.pid,
            "application": locker.application,
            "time": rounded_duration(locker.open_for),
        }


def explain_expiry(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    """Yield a sentence if a job has expired."""
    if job.expires_at is not None and job.expires_at <= snapshot.now and job.started_at is None:
        text = _(
            "Job #%(job)d expired %(time)s ago and will be cancelled. If it still needs to run, "
            "enqueue it again."
        )
        yield text % {"job": job.pk, "time": rounded_duration(snapshot.now - job.expires_at)}


def explain_lack_of_workers(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    """Yield a sentence if no worker serves the queue of a job."""
    is_celery_task = TASK_ID in (job.meta or ())
    if not (snapshot.vitals.workers or is_celery_task):
        yield _("No workers are running. Start one with manage.py pgjobs_worker.")
    elif is_celery_task and snapshot.explain(Obstacle.UNSERVED_QUEUE):
        text = _("Queue '%(queue)s' has no workers. Start one: celery worker -Q %(queue)s")
        yield text % {"queue": job.queue_name}
    else:
        yield from snapshot.explain(Obstacle.UNSERVED_QUEUE, Obstacle.DRAINING_WORKERS)


def explain_refused_job(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    """Yield a sentence if the last worker to try a job could not run it."""
    last = snapshot.last_attempt
    if last is not None and is_unknown_job(last.error_class):
        text = _("Worker %(worker)s could not run job #%(job)d.")
        fix = _("Deploy the code that defines the job, and restart the workers.")
        values = {"worker": snapshot.shown_worker_id(last.worker_id), "job": job.pk}
        yield f"{text % values} {last.error_message} {fix}"
    elif last is not None and was_refused(last.fingerprint):
        advice = advice_on_refusal(last.error_class)
        if advice is not None:
            yield str(advice)


def explain_breakers(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    """Yield a sentence for each breaker that would block a job."""
    for breaker in snapshot.breakers:
        if job.job_name in breaker.job_names:
            yield explain_breaker(job, breaker, snapshot.now).as_text(is_short=snapshot.is_limited)


def explain_jobs_ahead(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    """Yield a sentence if other jobs will be claimed or unblocked first."""
    if not snapshot.ahead:
        return
    jobs = count_jobs(snapshot.ahead)
    tenant = format_tenant(job.tenant_id)
    if job.held_by and job.tenant_id:
        text = _("Job #%(job)d is in line behind %(jobs)s of tenant %(tenant)s.")
        # The tenant ends the sentence, and a name such as "Acme Inc." has its own period.
        tenant = tenant.removesuffix(".")
    elif job.held_by:
        text = _("Job #%(job)d is in line behind %(jobs)s.")
    elif job.tenant_id:
        text = _("Job #%(job)d is behind %(jobs)s of tenant %(tenant)s in queue '%(queue)s'.")
    else:
        text = _("Job #%(job)d is behind %(jobs)s in queue '%(queue)s'.")
    text %= {"job": job.pk, "jobs": jobs, "tenant": tenant, "queue": job.queue_name}
    priority = _("Its priority is %(priority)d; a higher one moves it ahead.")
    yield text if job.held_by else f"{text} {priority % {'priority': job.priority}}"


def has_free_worker(snapshot: Snapshot, queue: str) -> bool:
    """Return whether a worker had a free slot at its last heartbeat, and may still have one."""
    all_workers = snapshot.workers_serving(queue)
    free_workers = [worker for worker in all_workers if worker.free_for(queue)]
    if not free_workers:
        return False
    free_slots = sum(worker.free_for(queue) for worker in free_workers)
    # A worker may report how many slots a queue can use. Otherwise assume its concurrency.
    slots = sum(
        worker.slots.get(queue, {}).get("all", worker.concurrency) for worker in all_workers
    )
    if snapshot.ahead and 2 * free_slots <= slots:
        # With a backlog, up to half of the slots may look free just because they are between jobs.
        return False
    # The heartbeats may be out of date, so count the jobs that these workers have now. With
    # ``full_at`` jobs, they have no free slot left.
    full_at = sum(worker.running for worker in free_workers) + free_slots
    ids = [worker.pk for worker in free_workers]
    counts = count_in_flight(snapshot.connection, ids, tenant_id=None, limit=full_at)
    return sum(count.jobs for count in counts) < full_at


def explain_free_slots(snapshot: Snapshot, job: ActiveJob, has_free_slot: bool) -> str:
    """Say whether the workers of a job's queue have a free slot, or else which jobs fill them."""
    if has_free_slot:
        text = _(
            "Nothing is blocking job #%(job)d, and the workers for its queue have free slots."
        )
        return text % {"job": job.pk}
    text = _(
        "All workers for queue '%(queue)s' are busy (%(workers)d of %(workers)d). Start more, or "
        "check what they are running."
    )
    workers = [worker.pk for worker in snapshot.workers_serving(job.queue_name)]
    busy = text % {"queue": job.queue_name, "workers": len(workers)}
    tenant_id = job.tenant_id if snapshot.is_limited else None
    counts = count_in_flight(
        snapshot.connection, workers, tenant_id=tenant_id, limit=_NAMES_LISTED
    )
    names = ", ".join(f"{count.job_name} ({count.jobs})" for count in counts)
    jobs = _("Their jobs in flight include: %(names)s.") % {"names": names}
    sentences = [busy, jobs] if counts else [busy]
    definition = registry.peek(job.job_name)
    if definition is not None and definition.needs_fresh_process:
        text = _("Job #%(job)d needs its own process. To allow more, set PROCESS_CONCURRENCY.")
        sentences.append(text % {"job": job.pk})
    elif definition is not None and definition.pool and not definition.is_foreign:
        text = _("Job #%(job)d needs a slot in the pool '%(pool)s'.")
        sentences.append(text % {"job": job.pk, "pool": definition.pool})
    return " ".join(sentences)
