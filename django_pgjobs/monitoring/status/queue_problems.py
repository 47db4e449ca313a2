"""Problems with queues whose pending jobs wait too long: paused, without workers, or late.

health.py calls ``problems_of_queues`` with the state of each queue. A queue's ``target`` is its
target wait time. An ``Occupancy`` says what fills a late queue's slots (see late_queues.py).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Final

from ...definitions.registry import registry
from ...parsing.suggestions import nearest
from ...store.monitoring.queues import QueueState, QueueWait
from ...store.monitoring.workers import Vitals
from ...utils.translation import gettext as _
from ...utils.translation import ngettext
from ..durations import duration
from ..wait_reasons import Obstacle, Reason, explain_pause
from .late_queues import Occupancy, explain_wait
from .problems import Kind, Problem, Subject, build_problem, format_job_count, problem_key
from .remedies import Action, Remedy, remedy

#: Workers discover a new queue within seconds and report it in their next heartbeat.
UNSERVED_AFTER: Final = timedelta(minutes=1)


def problems_of_queues(
    queues: Sequence[QueueState],
    vitals: Vitals,
    late_at_gates: Collection[str] = (),
    occupancy: Mapping[str, Occupancy] | None = None,
) -> Iterator[Problem]:
    """Yield a problem for each queue whose jobs have waited too long.

    The queues in ``late_at_gates`` have late jobs at a limit or in a group. Each of those jobs is
    pending for a moment once it is unblocked, which doesn't mean that the queue lacks workers. So
    in these queues, only the wait of jobs that passed no gate counts.
    """
    occupancy = occupancy or {}
    waits = [(queue, queue.oldest_pending_age) for queue in queues]
    waiting = [(queue, age) for queue, age in waits if age is not None]
    for queue, age in waiting:
        if queue.is_paused and age > queue.target:
            yield _paused_queue(queue, age)
    unpaused = [(queue, age) for queue, age in waiting if not queue.is_paused]
    if unpaused and not vitals.workers:
        # One problem covers all queues, because the fix is the same.
        yield build_problem(
            _("Jobs are pending, but no workers are running."),
            remedy(advice_to_start()),
            kind=Kind.NO_WORKERS,
            is_error=True,
            tenants=[tenant for queue, _age in unpaused for tenant in queue.tenants],
            age=max(age for _queue, age in unpaused),
            size=sum(queue.pending for queue, _age in unpaused),
        )
        return
    for queue, age in unpaused:
        if not queue.workers and age > min(UNSERVED_AFTER, queue.target):
            yield _queue_without_workers(queue, age, queues)
            continue
        wait = queue.oldest_ungated_age if queue.queue_name in late_at_gates else age
        if wait is not None and wait > queue.target:
            examined = occupancy.get(queue.queue_name, Occupancy())
            yield _late_queue(queue, wait, examined)
            if examined.late_emails:
                yield _late_mail(queue, examined.late_emails)


def _queue_without_workers(
    queue: QueueState, age: timedelta, all_queues: Sequence[QueueState]
) -> Problem:
    if queue.draining:
        return _draining_queue(queue, age)
    served = [other.queue_name for other in all_queues if other.workers]
    return _unserved_queue(queue, age, nearest(queue.queue_name, served))


def _queue_problem(
    queue: QueueState,
    age: timedelta,
    text: str,
    *sentences: str | Remedy,
    kind: Kind,
    subject: Subject,
) -> Problem:
    """Return an error about a queue whose oldest job has waited for ``age``."""
    name = queue.queue_name
    tenants = queue.tenants
    return build_problem(
        text,
        *sentences,
        kind=kind,
        key=problem_key("queue", name),
        subject=subject,
        name=name,
        is_error=True,
        tenants=tenants,
        age=age,
        size=queue.pending,
    )


def _paused_queue(queue: QueueState, age: timedelta) -> Problem:
    text = ngettext(
        "Queue '%(queue)s' is paused, and %(jobs)s job is pending.",
        "Queue '%(queue)s' is paused, and %(jobs)s jobs are pending.",
        queue.pending,
    )
    reason = explain_pause(queue)
    return _queue_problem(
        queue,
        age,
        text % {"queue": queue.queue_name, "jobs": format_job_count(queue.pending)},
        *reason.facts(),
        reason.remedy,
        kind=Kind.PAUSED_QUEUE,
        subject=Subject.PAUSED_QUEUE,
    )


def _unserved_queue(queue: QueueState, age: timedelta, similar_name: str | None) -> Problem:
    """Report a queue without workers. ``similar_name`` is a served queue with a similar name."""
    text = ngettext(
        "Queue '%(queue)s' has no workers, and %(jobs)s job is pending.",
        "Queue '%(queue)s' has no workers, and %(jobs)s jobs are pending.",
        queue.pending,
    )
    name = queue.queue_name
    serve = remedy(_advice_to_serve(), queue=name)
    move = remedy(
        _("If the name is a mistake: `manage.py pgjobs_move --queue %(queue)s --to-queue NAME`."),
        queue=name,
    ).applied_by(Action.MOVE_JOBS, queue=name)
    sentences: list[str | Remedy] = [serve, move]
    if similar_name:
        # The name is probably a typo, so suggest the move first.
        sentences = [_("Did you mean %(name)s?") % {"name": repr(similar_name)}, move, serve]
    return _queue_problem(
        queue,
        age,
        text % {"queue": name, "jobs": format_job_count(queue.pending)},
        *sentences,
        kind=Kind.UNSERVED_QUEUE,
        subject=Subject.UNSERVED_QUEUE,
    )


def _has_celery_tasks() -> bool:
    return any(definition.is_foreign for definition in registry)


def advice_to_start() -> str:
    """Return the text of the remedy that follows a sentence about missing workers."""
    if _has_celery_tasks():
        return _("Start `celery worker` for Celery tasks, and `manage.py pgjobs_worker` for jobs.")
    return _("Start one with `manage.py pgjobs_worker`.")


def _advice_to_serve() -> str:
    if not _has_celery_tasks():
        return _(
            "Start a worker with `--queues %(queue)s`, or without `--queues` to serve all queues."
        )
    return _(
        "Start `pgjobs_worker` with `--queues %(queue)s` or, for Celery tasks, `celery worker -Q "
        "%(queue)s`. Without `--queues`, `pgjobs_worker` skips Celery's queues."
    )


def _draining_queue(queue: QueueState, age: timedelta) -> Problem:
    text = ngettext(
        "All workers for queue '%(queue)s' are draining, and %(jobs)s job is pending.",
        "All workers for queue '%(queue)s' are draining, and %(jobs)s jobs are pending.",
        queue.pending,
    )
    return _queue_problem(
        queue,
        age,
        text % {"queue": queue.queue_name, "jobs": format_job_count(queue.pending)},
        Reason(Obstacle.DRAINING_WORKERS, {}).remedy,
        kind=Kind.UNSERVED_QUEUE,
        subject=Subject.DRAINS,
    )


def late_tenant_jobs_problem(wait: QueueWait, target: timedelta) -> Problem:
    """Report late jobs to a user who is limited to some tenants, without naming workers."""
    return build_problem(
        _describe_wait(wait.queue_name, wait.age, target),
        remedy(_("Open a job to see what it is waiting for.")),
        kind=Kind.LATE_QUEUE,
        key=problem_key("queue", wait.queue_name),
        subject=Subject.PENDING_JOBS,
        name=wait.queue_name,
        is_error=True,
        tenants=wait.tenants,
        age=wait.age,
    )


def _describe_wait(queue: str, age: timedelta, target: timedelta) -> str:
    text = _("Jobs in queue '%(queue)s' have been waiting for %(time)s; the target is %(target)s.")
    return text % {"queue": queue, "time": duration(age), "target": duration(target)}


def _late_queue(queue: QueueState, age: timedelta, occupancy: Occupancy) -> Problem:
    return _queue_problem(
        queue,
        age,
        _describe_wait(queue.queue_name, age, queue.target),
        *explain_wait(queue, occupancy),
        kind=Kind.LATE_QUEUE,
        subject=Subject.CAPPED_QUEUE if occupancy.cap else Subject.QUEUE,
    )


def _late_mail(queue: QueueState, emails: int) -> Problem:
    text = ngettext(
        "%(count)s email is waiting to be sent.",
        "%(count)s emails are waiting to be sent.",
        emails,
    )
    return Problem(
        text % {"count": format_job_count(emails)},
        kind=Kind.LATE_QUEUE,
        key=problem_key("mail", queue.queue_name),
        cause=problem_key("queue", queue.queue_name),
        # Its cause counts the jobs.
        size=0,
        is_error=True,
    )
