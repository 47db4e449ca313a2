"""Problems of jobs: queues that wait, dead jobs, and jobs that no worker can run."""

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

#: Workers discover a new queue within seconds, and say so with their next heartbeat.
UNSERVED_AFTER: Final = timedelta(minutes=1)


def problems_of_queues(queues: Sequence[QueueState], vitals: Vitals) -> Iterator[Problem]:
    """Yield a problem for each queue whose jobs have waited for too long."""
    waits = [(queue, queue.oldest_pending_age) for queue in queues]
    waiting = [(queue, age) for queue, age in waits if age is not None]
    for queue, age in waiting:
        if queue.is_paused and age > queue.target:
            yield _pause_of(queue, age)
    open_ones = [(queue, age) for queue, age in waiting if not queue.is_paused]
    if open_ones and not vitals.workers:
        # Not one problem for each queue: they have the same remedy.
        yield describe(
            _("Jobs are pending and no worker runs."),
            _("Start manage.py pgjobs_worker."),
            is_error=True,
            tenants=max(queue.tenants for queue, _age in open_ones),
            age=max(age for _queue, age in open_ones),
        )
        return
    for queue, age in open_ones:
        if not queue.workers and age > min(UNSERVED_AFTER, queue.target):
            yield _drain_of(queue, age) if queue.draining else _absence_from(queue, age)
        elif age > queue.target:
            yield _wait_in(queue, age)


def _of_queue(queue: QueueState, age: timedelta, *sentences: str, subject: Subject) -> Problem:
    """Return an error about a queue whose oldest job has waited for ``age``."""
    name, tenants = queue.queue_name, queue.tenants
    return describe(
        *sentences, subject=subject, name=name, is_error=True, tenants=tenants, age=age
    )


def _pause_of(queue: QueueState, age: timedelta) -> Problem:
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
        _("Resume it when the reason is gone."),
        subject=Subject.PAUSED_QUEUE,
    )


def _absence_from(queue: QueueState, age: timedelta) -> Problem:
    text = ngettext(
        "No worker serves queue '%(queue)s', and %(jobs)s job is pending.",
        "No worker serves queue '%(queue)s', and %(jobs)s jobs are pending.",
        queue.pending,
    )
    return _of_queue(
        queue,
        age,
        text % {"queue": queue.queue_name, "jobs": counted(queue.pending)},
        _("Start one with --queues %(queue)s, or without that option.")
        % {"queue": queue.queue_name},
        subject=Subject.QUEUE,
    )


def _drain_of(queue: QueueState, age: timedelta) -> Problem:
    text = ngettext(
        "Every worker of queue '%(queue)s' is draining, and %(jobs)s job is pending.",
        "Every worker of queue '%(queue)s' is draining, and %(jobs)s jobs are pending.",
        queue.pending,
    )
    return _of_queue(
        queue,
        age,
        text % {"queue": queue.queue_name, "jobs": counted(queue.pending)},
        _("Let one claim again, or start another."),
        subject=Subject.DRAINS,
    )


def own_wait_of(wait: QueueWait, target: timedelta) -> Problem:
    """Return the problem of late jobs for an operator of some tenants; it names no workers."""
    return describe(
        _waiting(wait.queue_name, wait.age, target),
        _("The page of each says what it waits for."),
        subject=Subject.PENDING_JOBS,
        name=wait.queue_name,
        is_error=True,
        tenants=wait.tenants,
        age=wait.age,
    )


def _waiting(queue: str, age: timedelta, target: timedelta) -> str:
    text = _("Jobs of queue '%(queue)s' have been waiting for %(time)s; the target is %(target)s.")
    return text % {"queue": queue, "time": duration(age), "target": duration(target)}


def _wait_in(queue: QueueState, age: timedelta) -> Problem:
    full = _("All %(slots)s slots of its workers are taken: start more workers.")
    free = _("Its workers have free slots: see whether a tenant is at its cap, or a worker hangs.")
    return _of_queue(
        queue,
        age,
        _waiting(queue.queue_name, age, queue.target),
        full % {"slots": queue.slots} if queue.running >= queue.slots else free,
        subject=Subject.QUEUE,
    )


def deaths_of(jobs: DeadJobs) -> Problem:
    text = ngettext(
        "%(jobs)s job of %(name)s is dead: %(error)s.",
        "%(jobs)s jobs of %(name)s are dead: %(error)s.",
        jobs.jobs,
    )
    error = (jobs.error_class or _("an unknown error")).rpartition(".")[2]
    return describe(
        text % {"jobs": counted(jobs.jobs), "name": jobs.job_name, "error": error},
        _("The last %(time)s ago.") % {"time": duration(jobs.last_age)}
        if jobs.jobs > 1 and duration(jobs.last_age) != duration(jobs.first_age)
        else "",
        ngettext(
            "Redrive it when the cause is mended.",
            "Redrive them when the cause is mended.",
            jobs.jobs,
        ),
        subject=Subject.DEAD_JOBS,
        name=jobs.fingerprint or "",
        is_error=True,
        tenants=jobs.tenants,
        age=jobs.first_age,
    )


def refusals_of(jobs: RefusedJobs) -> Problem:
    text = ngettext(
        "%(jobs)s job of %(name)s waits for a worker that can run it.",
        "%(jobs)s jobs of %(name)s wait for a worker that can run them.",
        jobs.jobs,
    )
    return describe(
        text % {"jobs": counted(jobs.jobs), "name": jobs.job_name},
        jobs.reason,
        _("Mend the storage of large arguments. The jobs then go on by themselves.")
        if (jobs.error_class or "").endswith(StorageUnavailable.__name__)
        else _("Restart workers with the code that enqueues it, or cancel what nobody needs."),
        subject=Subject.JOB,
        name=jobs.job_name,
        is_error=True,
        tenants=jobs.tenants,
        age=jobs.age,
    )
