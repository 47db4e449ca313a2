"""Diagnose why a job is not running, and say what to do about it.

A diagnosis checks a list of conditions that a job must meet before it runs. If the job waits for
another job, that one is diagnosed too, and so on along the chain. A blocked job's ``held_by`` is
the name of its gate, and a ``Hold`` explains why a job is blocked or suspended. A ``Snapshot`` has
everything else that can delay the job, such as the state of the workers.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Final

from ..conf import get_connection
from ..models import ActiveJob, CompletedJob, JobAttempt, JobBatch
from ..models.jobs import find_job
from ..operations.access.actors import display_message
from ..operations.tenant_names import replace_hashed_ids
from ..parsing.tenants import may_be_hash
from ..schema.gate_names import BREAKER, PAUSE
from ..shards import on_shard_of
from ..states import FINAL, WAITING, JobStatus, Outcome
from ..store.execute import JobId
from ..store.operations.redrives import find_expiring_jobs
from ..utils.translation import gettext as _
from ..utils.translation import gettext_lazy
from .durations import local_time
from .jobs.holds import Hold, add_line_position, find_hold, rounded_duration
from .jobs.lock_waits import explain_lock_wait
from .jobs.obstacles import (
    Snapshot,
    describe_workers,
    explain_breakers,
    explain_expiry,
    explain_free_slots,
    explain_jobs_ahead,
    explain_lack_of_workers,
    explain_refused_job,
    explain_row_lock,
    has_free_worker,
    take_snapshot,
)
from .jobs.redrives import advise_redrive, find_failed_parent
from .jobs.repairs import describe_unreached
from .jobs.restarts import describe_predecessor, warn_of_restart
from .jobs.steps import explain_wait, find_failed_step, find_wait
from .status.disruptions import find_write_problem
from .status.problems import COUNT_AT_MOST, format_job_count
from .tenant_keys import tenant_labels_for_jobs
from .wait_reasons import Obstacle

#: A job can wait for a job that waits for another. Follow such a chain for this many jobs.
_JOBS_AT_MOST: Final = 10

_LARGE_COLUMNS: Final = ("payload", "meta")

#: A due job normally becomes pending within a second, if a worker or maintenance is running.
_PENDING_WITHIN: Final = timedelta(seconds=10)

_NO_MAINTENANCE: Final = gettext_lazy(
    "The maintenance process is not running. Start a worker, or manage.py pgjobs_maintain."
)


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition that a job must meet before a worker runs it.

    Attributes:
        need: its label, such as "Queue is active".
        is_met: None if it does not apply until an earlier condition is met.
        reasons: why it is not met and what to do; if it is met, any supporting facts.
    """

    need: str
    is_met: bool | None
    reasons: list[str]


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """Why a job is not running.

    Attributes:
        job_id: the job's id.
        status: the job's status; None if the job does not exist.
        reasons: sentences that explain the cause and what to do. If the job is waiting for another
            job, the reasons for that job follow.
        conditions: the job's own conditions, in the order in which they are checked. Empty if the
            job is running or finished.
    """

    job_id: int
    status: str | None
    reasons: list[str]
    conditions: list[Condition]


def diagnose(job_id: int, *, shows_errors: bool = True, for_display: bool = False) -> Diagnosis:
    """Explain why a job is not running, or how it finished.

    This only reads and never waits for a lock, so it is safe to call at any time.

    Args:
        job_id: the job's id.
        shows_errors: include error messages, which may contain private data.
        for_display: word those messages as the admin does, instead of as they are stored.
    """
    with on_shard_of(job_id):
        job = find_job(job_id, without=_LARGE_COLUMNS)
        if job is None:
            reasons = [_explain_missing(job_id)]
            return Diagnosis(job_id, status=None, reasons=reasons, conditions=[])
        return diagnose_row(job, shows_errors=shows_errors, for_display=for_display)


def diagnose_row(
    job: ActiveJob | CompletedJob,
    *,
    shows_errors: bool,
    tenants: frozenset[int] | None = None,
    for_display: bool = True,
) -> Diagnosis:
    """Diagnose a job that is already loaded. With ``tenants``, hide other tenants' data."""
    if isinstance(job, ActiveJob) and (refusal := find_write_problem(get_connection())):
        unmet = _condition(_("Database accepts writes"), [str(refusal)])
        return Diagnosis(job.pk, str(job.status), unmet.reasons, [unmet])
    take_job_snapshot = partial(
        take_snapshot, shows_errors=shows_errors, is_limited=tenants is not None
    )
    snapshot = take_job_snapshot(job)
    conditions, next_id = _check_conditions(snapshot, job)
    reasons = _explain(snapshot, job, conditions, for_display=for_display)
    # Follow the chain of jobs that it waits for, and add the reasons of each.
    seen = {job.pk}
    # The search for a restart covers a cancelled job's ancestors, so the first such job is enough.
    has_sought_restart = job.status == JobStatus.CANCELLED
    while next_id is not None and next_id not in seen and len(seen) < _JOBS_AT_MOST:
        other = find_job(next_id, without=_LARGE_COLUMNS)
        if other is None:
            reasons.append(_explain_missing(next_id))
            break
        if tenants is not None and other.tenant_id not in tenants:
            break
        seen.add(next_id)
        snapshot = take_job_snapshot(other)
        checked, next_id = _check_conditions(snapshot, other)
        reasons += _explain(
            snapshot, other, checked, for_display=for_display, seeks_restart=not has_sought_restart
        )
        has_sought_restart |= other.status == JobStatus.CANCELLED
    if next_id in seen and job.status not in FINAL:
        text = _("These jobs wait for each other (a deadlock). Cancel one, such as job #%(job)d.")
        reasons.append(text % {"job": next_id})
    # A reason that applies to several jobs in the chain is reported once.
    diagnosis = Diagnosis(job.pk, str(job.status), list(dict.fromkeys(reasons)), conditions)
    if isinstance(job, ActiveJob) and may_be_hash(job.tenant_id):
        return _with_names(diagnosis, tenant_labels_for_jobs([job], shows_payloads=shows_errors))
    return diagnosis


def _with_names(diagnosis: Diagnosis, names: dict[int, str]) -> Diagnosis:
    """Replace a tenant's hashed id, which is also part of the names of its limits and breakers."""

    def rewrite(reasons: list[str]) -> list[str]:
        return [replace_hashed_ids(reason, names) for reason in reasons]

    conditions = [
        replace(condition, reasons=rewrite(condition.reasons))
        for condition in diagnosis.conditions
    ]
    return replace(diagnosis, reasons=rewrite(diagnosis.reasons), conditions=conditions)


def _explain_missing(job_id: int) -> str:
    if JobBatch.objects.filter(pk=job_id).exists():
        text = _(
            "#%(id)d is a batch, not a job. To see its jobs, search the admin for batch:%(id)d"
        )
    else:
        text = _(
            "Job #%(id)d does not exist. Its transaction has not committed yet or was rolled "
            'back, or the job is past PGJOBS["HISTORY_RETENTION"] or a shorter retention.'
        )
    return text % {"id": job_id}


def _explain(
    snapshot: Snapshot,
    job: ActiveJob | CompletedJob,
    conditions: list[Condition],
    *,
    for_display: bool,
    seeks_restart: bool = True,
) -> list[str]:
    """Return the reasons for one job.

    For a finished or running job, they describe its status. For any other, they are those of its
    unmet conditions. If it meets all, they are the facts of the last one: it is next in line.
    """
    if isinstance(job, CompletedJob):
        message = display_message(job.error_message) if for_display else job.error_message
        restart = warn_of_restart(job) if seeks_restart else []
        return [_explain_finished(job, message if snapshot.shows_errors else None, restart)]
    if job.status == JobStatus.RUNNING:
        return list(_explain_running(snapshot, job))
    unmet = [
        reason
        for condition in conditions
        if condition.is_met is False
        for reason in condition.reasons
    ]
    return unmet or conditions[-1].reasons


def _check_conditions(
    snapshot: Snapshot, job: ActiveJob | CompletedJob
) -> tuple[list[Condition], int | None]:
    """Return a job's conditions, and the id of another job that has to finish first."""
    if isinstance(job, CompletedJob) or job.status == JobStatus.RUNNING:
        return [], find_failed_parent(job)
    time_reasons = [*explain_expiry(snapshot, job)]
    hold_reasons, next_id = _explain_gate(snapshot, job)
    # A suspended workflow waits in a step, such as a sleep or a wait for a message.
    if job.scheduled_at > snapshot.now and (wait := find_wait(job)):
        hold = explain_wait(job, wait, snapshot.now)
        time_reasons += [hold.reason, *_explain_lack_of_maintenance(snapshot, hold)]
        next_id = hold.job_id
    elif not time_reasons:
        time_reasons += _explain_waiting(snapshot, job)
    is_pending = job.status == JobStatus.PENDING
    # None means that the condition does not apply yet.
    breaker_reasons = list(explain_breakers(snapshot, job)) if is_pending else None
    # Breakers and pauses have their own conditions, so don't report them as other gates too.
    if (job.held_by or "").startswith(BREAKER):
        breaker_reasons = hold_reasons
        hold_reasons = []
    pause_reasons = snapshot.explain(Obstacle.PAUSED_JOB)
    if pause_reasons and (job.held_by or "").startswith(PAUSE):
        hold_reasons = []
    since = _("Since %(time)s.") % {"time": _format_time(job.scheduled_at)}
    conditions = [
        _condition(_("Job is due"), time_reasons, since),
        _condition(_("Not blocked by a limit, group or dependency"), hold_reasons),
        _condition(
            _("Queue is active"), snapshot.explain(Obstacle.PAUSED_QUEUE), f"{job.queue_name}."
        ),
        _condition(
            _("Queue has a worker"),
            [*explain_lack_of_workers(snapshot, job), *explain_refused_job(snapshot, job)],
            describe_workers(snapshot, job),
        ),
    ]
    if pause_reasons:
        conditions.insert(1, _condition(_("Job is not paused"), pause_reasons))
    if locked := list(explain_row_lock(snapshot, job)):
        conditions.insert(0, _condition(_("Row is unlocked"), locked))
    cap_reasons = snapshot.explain(
        Obstacle.TENANT_MOVE, Obstacle.PAUSED_TENANT, Obstacle.CAPPED_TENANT
    )
    conditions += [
        _condition(_("Breaker is closed"), breaker_reasons),
        _condition(_("Tenant is below its cap"), cap_reasons if is_pending else None),
    ]
    meets_all_others = is_pending and all(condition.is_met for condition in conditions)
    return [*conditions, _check_turn(snapshot, job, applies=meets_all_others)], next_id


def _format_time(instant: datetime) -> str:
    return f"{local_time(instant):%Y-%m-%d %H:%M:%S %Z}"


def _condition(need: str, problems: Iterable[str] | None, fact: str = "") -> Condition:
    """Return a condition that is met if ``problems`` is empty.

    With None, it doesn't apply yet. ``fact`` is shown if it is met.
    """
    if problems is None:
        return Condition(need, is_met=None, reasons=[])
    reasons = list(problems)
    if reasons:
        return Condition(need, is_met=False, reasons=reasons)
    return Condition(need, is_met=True, reasons=[fact] if fact else [])


def _check_turn(snapshot: Snapshot, job: ActiveJob, *, applies: bool) -> Condition:
    """Return the last condition: no job is ahead of this one, and a worker has a free slot."""
    need = _("Job is next in line")
    if not applies:
        return Condition(need, is_met=None, reasons=[])
    ahead = list(explain_jobs_ahead(snapshot, job))
    is_free = has_free_worker(snapshot, job.queue_name)
    reasons = [*ahead, explain_free_slots(snapshot, job, is_free)]
    return Condition(need, is_met=is_free and not ahead, reasons=reasons)


def _explain_gate(snapshot: Snapshot, job: ActiveJob) -> tuple[list[str], int | None]:
    """Return why a job is blocked at a gate, and the id of the job that it waits for, if any."""
    if not job.held_by:
        return [], None
    hold = find_hold(snapshot.connection, job, snapshot.now)
    # Other jobs are ahead of it in the line at its gate.
    if snapshot.ahead:
        hold = add_line_position(hold, job)
    reasons = [hold.as_text(is_short=snapshot.is_limited), *explain_jobs_ahead(snapshot, job)]
    return [*reasons, *_explain_lack_of_maintenance(snapshot, hold)], hold.job_id


def _explain_lack_of_maintenance(snapshot: Snapshot, hold: Hold) -> list[str]:
    """Return a reason if the job's wait is over, but no maintenance process is there to end it."""
    return [str(_NO_MAINTENANCE)] if hold.is_over and snapshot.vitals.leader_id is None else []


def _explain_finished(job: CompletedJob, message: str | None, restart: list[str]) -> str:
    error = ": ".join(filter(None, (job.error_class, message))) or _("No reason was recorded")
    values = {
        "job": job.pk,
        "time": _format_time(job.completed_at),
        "error": error.rstrip("."),
    }
    if job.status == JobStatus.COMPLETED:
        completed = _("Job #%(job)d completed at %(time)s.") % values
        return " ".join([completed, *describe_predecessor(job), *describe_unreached(job)])
    text = (
        _("Job #%(job)d failed permanently at %(time)s. %(error)s.")
        if job.status == JobStatus.DEAD
        else _("Job #%(job)d was cancelled at %(time)s. %(error)s.")
    )
    return " ".join([text % values, *restart, advise_redrive(job)])


def _explain_running(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    late_by = snapshot.now - (job.lease_expires or snapshot.now)
    values = {"job": job.pk, "worker": snapshot.shown_worker_id(job.locked_by)}
    if late_by > timedelta(0):
        text = _(
            "Job #%(job)d was running on worker %(worker)s, which has died or cannot reach the "
            "database. Its lease expired %(time)s ago. The maintenance process will recover it."
        )
        yield text % {**values, "time": rounded_duration(late_by)}
        if snapshot.vitals.leader_id is None:
            yield str(_NO_MAINTENANCE)
        return
    text = _("Job #%(job)d has been running on worker %(worker)s for %(time)s.")
    yield text % {
        **values,
        "time": rounded_duration(snapshot.now - (job.locked_at or snapshot.now)),
    }
    yield from explain_lock_wait(job.pk, snapshot.locker, is_limited=snapshot.is_limited)
    if job.cancel_requested:
        text = _(
            "Cancellation of job #%(job)d was requested, but its handler has not stopped yet. If "
            "it never does, force stop it: manage.py pgjobs_cancel %(job)d --force"
        )
        yield text % values


def _explain_waiting(snapshot: Snapshot, job: ActiveJob) -> Iterator[str]:
    """Yield the reasons why a job is not pending yet: it isn't due, or it is overdue."""
    due_in = job.scheduled_at - snapshot.now
    if job.status not in WAITING:
        if job.held_by and due_in > timedelta(0):
            yield _("Job #%(job)d is scheduled for later.") % {"job": job.pk}
        return
    if due_in < -_PENDING_WITHIN:
        text = _("Job #%(job)d has been due for %(time)s but has not become pending.")
        yield text % {"job": job.pk, "time": rounded_duration(-due_in)}
        if snapshot.vitals.leader_id is None:
            yield str(_NO_MAINTENANCE)
        return
    advice = _("It is due in %(time)s. To run it now: manage.py pgjobs_reschedule %(job)d")
    if find_expiring_jobs(snapshot.connection, [JobId(job.pk)], at=job.scheduled_at):
        advice = _(
            "It expires before it is due. To run it now: manage.py pgjobs_reschedule %(job)d"
        )
    values = {"job": job.pk, "time": rounded_duration(due_in)}
    yield f"{_explain_delay(snapshot, job)} {advice % values}"


def _explain_delay(snapshot: Snapshot, job: ActiveJob) -> str:
    """Say why a job is due later: it was scheduled so, or how its last attempt ended."""
    last = snapshot.last_attempt
    if job.status == JobStatus.SCHEDULED or last is None:
        return _("Job #%(job)d is scheduled for later.") % {"job": job.pk}
    message = last.error_message if snapshot.shows_errors else None
    values = {
        "job": job.pk,
        "attempt": job.attempt,
        "most": job.max_attempts,
        "error": last.error_class or last.outcome,
        "worker": snapshot.shown_worker_id(last.worker_id),
        "reason": (message or "").rstrip("."),
    }
    # A step has no result yet, and has failed in the job's latest claim.
    if (step := find_failed_step(job)) and step.result is None and step.claim == job.claims:
        values["step"] = step.name
        text = (
            _("Job #%(job)d will try step '%(step)s' again.")
            if last.outcome == Outcome.SNOOZED and not last.fingerprint
            else _("Job #%(job)d failed in step '%(step)s' with %(error)s.")
        )
    elif last.outcome == Outcome.SNOOZED:
        attempts = JobAttempt.objects.filter(job_id=job.pk, generation=job.generation)
        snoozes = attempts.filter(outcome=Outcome.SNOOZED)[:COUNT_AT_MOST].count()
        age = snapshot.now - (job.started_at or last.started_at)
        values |= {"snoozes": format_job_count(snoozes), "age": rounded_duration(age)}
        text = _("Job #%(job)d was snoozed by its handler.")
        if values["reason"] and not last.error_class:
            text += " %(reason)s."
        if snoozes > 1:
            text += " " + _("It has snoozed %(snoozes)s times in %(age)s.")
    elif last.outcome != Outcome.RELEASED:
        text = _("Job #%(job)d failed on attempt %(attempt)d of %(most)d with %(error)s.")
    elif values["reason"]:
        text = _("Job #%(job)d was requeued by worker %(worker)s (%(reason)s).")
    else:
        text = _("Job #%(job)d was requeued by worker %(worker)s.")
    return text % values
