"""Problems with jobs: late queues, dead jobs, and jobs that no worker can run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Final

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from ..administration.actors import shown
from ..exceptions import StorageUnavailable
from ..store.monitoring.errors import DeadJobs, RefusedJobs
from ..store.monitoring.queues import QueueState, QueueWait
from ..store.monitoring.workers import Vitals
from .durations import duration
from .problems import Problem, Subject, counted, describe

#: Workers discover a new queue within seconds and report it in their next heartbeat.
UNSERVED_AFTER: Final = timedelta(minutes=1)


def problems_of_queues(queues: Sequence[QueueState], vitals: Vitals) -> Iterator[Problem]:
    """Yield a problem for each queue whose jobs have waited too long."""
    waits = [(queue, queue.oldest_pending_age) for queue in queues]
    waiting = [(queue, age) for queue, age in waits if age is not None]
    for queue, age in waiting:
        if queue.is_paused and age > queue.target:
            yield _paused_queue(queue, age)
    unpaused = [(queue, age) for queue, age in waiting if not queue.is_paused]
    if unpaused and not vitals.workers:
        # One problem covers all queues, because the fix is the same.
        yield describe(
            _("Jobs are pending, but no workers are running."),
            _("Start one with manage.py pgjobs_worker."),
            is_error=True,
            tenants=max(queue.tenants for queue, _age in unpaused),
            age=max(age for _queue, age in unpaused),
        )
        return
    for queue, age in unpaused:
        if not queue.workers and age > min(UNSERVED_AFTER, queue.target):
            yield _draining_queue(queue, age) if queue.draining else _unserved_queue(queue, age)
        elif age > queue.target:
            yield _late_queue(queue, age)


def _of_queue(queue: QueueState, age: timedelta, *sentences: str, subject: Subject) -> Problem:
    """Return an error about a queue whose oldest job has waited for ``age``."""
    name, tenants = queue.queue_name, queue.tenants
    return describe(
        *sentences, subject=subject, name=name, is_error=True, tenants=tenants, age=age
    )


def _paused_queue(queue: QueueState, age: timedelta) -> Problem:
    text = ngettext(
        "Queue '%(queue)s' is paused, and %(jobs)s job is pending.",
        "Queue '%(queue)s' is paused, and %(jobs)s jobs are pending.",
        queue.pending,
    )
    by = _("Paused by %(actor)s %(time)s ago.")
    paused = by if queue.paused_by else _("Paused %(time)s ago.")
    time = duration(queue.paused_for or timedelta(0))
    return _of_queue(
        queue,
        age,
        text % {"queue": queue.queue_name, "jobs": counted(queue.pending)},
        paused % {"actor": shown(queue.paused_by), "time": time},
        f"“{queue.pause_reason}”" if queue.pause_reason else "",
        _("Resume the queue when it is safe to run its jobs."),
        subject=Subject.PAUSED_QUEUE,
    )


def _unserved_queue(queue: QueueState, age: timedelta) -> Problem:
    text = ngettext(
        "Queue '%(queue)s' has no workers, and %(jobs)s job is pending.",
        "Queue '%(queue)s' has no workers, and %(jobs)s jobs are pending.",
        queue.pending,
    )
    return _of_queue(
        queue,
        age,
        text % {"queue": queue.queue_name, "jobs": counted(queue.pending)},
        _("Start a worker with --queues %(queue)s, or without --queues to serve all queues.")
        % {"queue": queue.queue_name},
        subject=Subject.QUEUE,
    )


def _draining_queue(queue: QueueState, age: timedelta) -> Problem:
    text = ngettext(
        "All workers for queue '%(queue)s' are draining, and %(jobs)s job is pending.",
        "All workers for queue '%(queue)s' are draining, and %(jobs)s jobs are pending.",
        queue.pending,
    )
    return _of_queue(
        queue,
        age,
        text % {"queue": queue.queue_name, "jobs": counted(queue.pending)},
        _("Stop draining one of them, or start another worker."),
        subject=Subject.DRAINS,
    )


def late_tenant_jobs(wait: QueueWait, target: timedelta) -> Problem:
    """Report late jobs to a user who is limited to some tenants, without naming workers."""
    return describe(
        _waiting(wait.queue_name, wait.age, target),
        _("Open a job to see what it is waiting for."),
        subject=Subject.PENDING_JOBS,
        name=wait.queue_name,
        is_error=True,
        tenants=wait.tenants,
        age=wait.age,
    )


def _waiting(queue: str, age: timedelta, target: timedelta) -> str:
    text = _("Jobs in queue '%(queue)s' have been waiting for %(time)s; the target is %(target)s.")
    return text % {"queue": queue, "time": duration(age), "target": duration(target)}


def _late_queue(queue: QueueState, age: timedelta) -> Problem:
    full = _("All worker slots are busy (%(slots)s in total). Start more workers.")
    free = _(
        "Workers have free slots. Check for a tenant at its concurrency cap or a hung worker."
    )
    return _of_queue(
        queue,
        age,
        _waiting(queue.queue_name, age, queue.target),
        full % {"slots": queue.slots} if queue.running >= queue.slots else free,
        subject=Subject.QUEUE,
    )


def dead_jobs_problem(jobs: DeadJobs) -> Problem:
    text = ngettext(
        "%(jobs)s %(name)s job is dead: %(error)s.",
        "%(jobs)s %(name)s jobs are dead: %(error)s.",
        jobs.jobs,
    )
    error = (jobs.error_class or _("unknown error")).rpartition(".")[2]
    return describe(
        text % {"jobs": counted(jobs.jobs), "name": jobs.job_name, "error": error},
        _("The latest one died %(time)s ago.") % {"time": duration(jobs.last_age)}
        if jobs.jobs > 1 and duration(jobs.last_age) != duration(jobs.first_age)
        else "",
        ngettext(
            "Fix the cause, then redrive the job.",
            "Fix the cause, then redrive the jobs.",
            jobs.jobs,
        ),
        subject=Subject.DEAD_JOBS,
        name=jobs.fingerprint or "",
        is_error=True,
        tenants=jobs.tenants,
        age=jobs.first_age,
    )


def unrunnable_jobs_problem(jobs: RefusedJobs) -> Problem:
    text = ngettext(
        "%(jobs)s %(name)s job is waiting for a worker that can run it.",
        "%(jobs)s %(name)s jobs are waiting for a worker that can run them.",
        jobs.jobs,
    )
    return describe(
        text % {"jobs": counted(jobs.jobs), "name": jobs.job_name},
        jobs.reason,
        _("Fix the storage for large arguments. The jobs will then continue automatically.")
        if (jobs.error_class or "").endswith(StorageUnavailable.__name__)
        else _("Deploy the code that defines this job to the workers, or cancel unneeded jobs."),
        subject=Subject.JOB,
        name=jobs.job_name,
        is_error=True,
        tenants=jobs.tenants,
        age=jobs.age,
    )
