"""Obstacles of a job: what keeps workers from claiming it, in sentences that say what to do."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django.db import connections
from django.db.models import QuerySet
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from ..administration.actors import shown
from ..conf import get_settings
from ..exceptions import UnknownJob
from ..models import Breaker, CompletedJob, JobAttempt, JobWorker, QueueConfig
from ..store.maintenance.partitions import CLOCK_SKEW
from ..store.maintenance.upkeep import read_clock
from ..store.monitoring.jobs import Locker, TenantCap, count_ahead, find_locker, list_caps
from ..store.monitoring.transactions import read_only
from ..store.monitoring.workers import Vitals, read_vitals
from .holds import COUNT_AT_MOST, count_jobs, explain_breaker, span


@dataclass(frozen=True, slots=True)
class Site:
    """The site as one job finds it, all as of one moment.

    Attributes:
        connection: to the tables.
        now: by the server's clock.
        vitals: of workers and maintenance.
        workers: with a recent heartbeat.
        pause: the settings of its queue, if that is paused.
        breakers: that are not closed, without those of keys.
        cap: of its tenant, or None.
        locker: of its row, or None.
        ahead: how many jobs come before it; a bounded count.
        last_attempt: that did not succeed, or None.
        shows_errors: with the messages of errors, which may hold private data.
        is_limited: the reader has some tenants only: no host or operator is named.
    """

    connection: Any
    now: datetime
    vitals: Vitals
    workers: list[Any]
    pause: Any
    breakers: list[Any]
    cap: TenantCap | None
    locker: Locker | None
    ahead: int
    last_attempt: Any
    shows_errors: bool
    is_limited: bool

    def name_of(self, worker_id: str) -> str:
        """Mask a worker id, which names its host, for an operator of some tenants."""
        return "…" if self.is_limited else worker_id

    def workers_of(self, queue: str) -> list[Any]:
        """Return the workers that serve a queue, without those that are draining."""
        return [one for one in self.workers if queue in one.queues and not one.is_draining]


def look_around(job: Any, *, shows_errors: bool, is_limited: bool) -> Site:
    """Read all that can keep a job from being claimed."""
    settings = get_settings()
    connection = connections[settings.database]
    attempts = attempts_of([job]).defer("traceback", "log").order_by("-claim")
    declared = Breaker.objects.filter(keyed_by=None)
    with read_only(connection):
        now = read_clock(connection).now
        return Site(
            connection=connection,
            now=now,
            vitals=read_vitals(connection, lost_after=settings.lease_duration),
            workers=list(JobWorker.objects.filter(heartbeat_at__gte=now - settings.silent_after)),
            pause=QueueConfig.objects.filter(pk=job.queue_name, paused=True).first(),
            breakers=list(declared.exclude(state=Breaker.State.CLOSED)),
            cap=next(iter(list_caps(connection, [job.tenant_id])), None),
            locker=find_locker(connection, job.pk),
            ahead=count_ahead(connection, job.pk, limit=COUNT_AT_MOST),
            last_attempt=attempts.first(),
            shows_errors=shows_errors,
            is_limited=is_limited,
        )


def describe_workers(site: Site, job: Any) -> str:
    """Return how many workers serve the queue of a job, and their free slots."""
    workers = site.workers_of(job.queue_name)
    free = sum(worker.free_for(job.queue_name) for worker in workers)
    text = ngettext(
        "%(workers)s with %(free)d free slot.", "%(workers)s with %(free)d free slots.", free
    )
    count = ngettext("%(count)d worker", "%(count)d workers", len(workers))
    return text % {"workers": count % {"count": len(workers)}, "free": free}


def attempts_of(jobs: Sequence[Any]) -> QuerySet[Any]:
    """Return the attempts of jobs, from the partitions that can have any."""
    attempts = JobAttempt.objects.filter(job_id__in=[job.pk for job in jobs])
    if not jobs:
        return attempts
    if all(isinstance(job, CompletedJob) for job in jobs):
        until = max(job.completed_at for job in jobs) + CLOCK_SKEW
        attempts = attempts.filter(finished_at__lt=until)
    return attempts.filter(finished_at__gt=min(job.created_at for job in jobs) - CLOCK_SKEW)


def find_lock(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence if another session has locked the row of a job."""
    locker = site.locker
    if locker is not None and site.is_limited:
        text = _("The row of job %(job)d is locked, so that workers pass it over.")
        yield text % {"job": job.pk}
    elif locker is not None:
        text = _(
            "The row of job %(job)d is locked, so that workers pass it over: by server process "
            "%(pid)d, application '%(application)s', whose transaction has been open for "
            "%(time)s. End that: SELECT pg_terminate_backend(%(pid)d)"
        )
        yield text % {
            "job": job.pk,
            "pid": locker.pid,
            "application": locker.application,
            "time": span(locker.open_for),
        }


def find_expiry(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence if a job has expired."""
    if job.expires_at is not None and job.expires_at <= site.now and job.started_at is None:
        text = _(
            "Job %(job)d expired %(time)s ago, and will be cancelled. If it still has to run, "
            "enqueue it again."
        )
        yield text % {"job": job.pk, "time": span(site.now - job.expires_at)}


def find_pause(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence if the queue of a job is paused."""
    queue = site.pause
    if queue is not None:
        text = (
            _("The queue '%(queue)s' was paused by %(actor)s %(time)s ago.")
            if queue.paused_by and not site.is_limited
            else _("The queue '%(queue)s' was paused %(time)s ago.")
        )
        values = {
            "queue": queue.pk,
            "actor": shown(queue.paused_by),
            "time": span(site.now - queue.paused_at),
        }
        advice = _("Resume it on the overview of the admin.")
        yield f"{text % values} {advice}"


def find_lack_of_workers(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence if no worker serves the queue of a job."""
    if not site.vitals.workers:
        yield _("No worker runs. Start manage.py pgjobs_worker.")
    elif site.workers_of(job.queue_name):
        return
    elif any(job.queue_name in worker.queues for worker in site.workers):
        text = _("Every worker of the queue '%(queue)s' is draining.") % {"queue": job.queue_name}
        then = _("Let one claim again, or start another.")
        yield f"{text} {then}"
    else:
        text = _(
            "No worker serves the queue '%(queue)s'. Start one: manage.py pgjobs_worker --queues "
            "%(queue)s"
        )
        yield text % {"queue": job.queue_name}


def find_unknown(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence if the last worker did not know a job by its name."""
    last = site.last_attempt
    if last is not None and (last.error_class or "").endswith(f".{UnknownJob.__name__}"):
        text = _("Worker %(worker)s could not run job %(job)d.")
        then = _("Deploy the code that declares it, and restart the workers.")
        values = {"worker": site.name_of(last.worker_id), "job": job.pk}
        yield f"{text % values} {last.error_message} {then}"


def find_breakers(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence for each breaker that would hold a job back."""
    for breaker in site.breakers:
        if job.job_name in breaker.job_names:
            yield explain_breaker(job, breaker, site.now).in_words(is_short=site.is_limited)


def find_cap(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence if the tenant of a job runs as many as it may, or is being moved."""
    cap = site.cap
    if cap is None:
        return
    if cap.is_held:
        # With a higher cap its jobs would run while its data is being moved.
        text = _("The jobs of tenant %(tenant)s are held for a move.") % {"tenant": job.tenant_id}
        then = _("End it with manage.py pgjobs_move_tenant.")
        yield f"{text} {then}"
    elif cap.running >= cap.cap:
        text = _(
            "Tenant %(tenant)d may run %(jobs)s at a time, and runs %(running)d. Raise its cap in "
            "the admin, under Tenants."
        )
        yield text % {"tenant": job.tenant_id, "jobs": count_jobs(cap.cap), "running": cap.running}


def find_ahead(site: Site, job: Any) -> Iterator[str]:
    """Yield a sentence if other jobs are claimed before one."""
    ahead = site.ahead
    if ahead:
        yield _words_of_line(job, ahead) % {
            "jobs": count_jobs(ahead),
            "tenant": job.tenant_id,
            "queue": job.queue_name,
            "job": job.pk,
        }


def _words_of_line(job: Any, ahead: int) -> str:
    """Return the sentence about the jobs that come before one."""
    if job.held_by and job.tenant_id:
        return ngettext(
            "%(jobs)s of tenant %(tenant)d in the same line comes before job %(job)d.",
            "%(jobs)s of tenant %(tenant)d in the same line come before job %(job)d.",
            ahead,
        )
    if job.held_by:
        return ngettext(
            "%(jobs)s in the same line comes before job %(job)d.",
            "%(jobs)s in the same line come before job %(job)d.",
            ahead,
        )
    if job.tenant_id:
        return ngettext(
            "%(jobs)s of tenant %(tenant)d in the queue '%(queue)s' comes before job %(job)d.",
            "%(jobs)s of tenant %(tenant)d in the queue '%(queue)s' come before job %(job)d.",
            ahead,
        )
    return ngettext(
        "%(jobs)s in the queue '%(queue)s' comes before job %(job)d.",
        "%(jobs)s in the queue '%(queue)s' come before job %(job)d.",
        ahead,
    )


def explain_room(site: Site, job: Any, has_room: bool) -> str:
    """Return whether the workers of a job's queue have room for it."""
    if has_room:
        text = _("Nothing holds up job %(job)d: the workers of its queue have room.")
        return text % {"job": job.pk}
    text = _(
        "Every worker of the queue '%(queue)s' is busy: %(workers)d of %(workers)d. Start more, "
        "or see what they are running."
    )
    return text % {"queue": job.queue_name, "workers": len(site.workers_of(job.queue_name))}
