"""Diagnosis of a job: why it does not run, in sentences that say what to do."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final

from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from ..models import CompletedJob, JobBatch
from ..models.jobs import find_job
from ..shards import on_shard_of
from ..states import WAITING, JobStatus, Outcome
from ..store.gates.names import BREAKER
from .durations import local_time
from .holds import find_hold, span
from .obstacles import (
    Site,
    describe_workers,
    explain_room,
    find_ahead,
    find_breakers,
    find_cap,
    find_expiry,
    find_lack_of_workers,
    find_lock,
    find_pause,
    find_unknown,
    look_around,
)

#: A job waits for another, that one for a third: so many are looked at.
_JOBS_AT_MOST: Final = 10

_LARGE: Final = ("payload", "meta")

#: Due jobs are pending within a second, where anything runs that sees to it.
_STAGED_WITHIN: Final = timedelta(seconds=10)

_NO_MAINTENANCE: Final = gettext_lazy("No maintenance runs. Start manage.py pgjobs_maintain.")


@dataclass(frozen=True, slots=True)
class Condition:
    """One of the things that a job needs before a worker runs it.

    Attributes:
        need: it, as in "Its queue is not paused".
        is_met: None where that does not matter before another one is met.
        reasons: why it is not met, each with what to do; or what is known about it.
    """

    need: str
    is_met: bool | None
    reasons: list[str]


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """Why a job does not run.

    Attributes:
        job_id: of the job.
        status: of the job; None if there is no such job.
        reasons: sentences, each with what to do. Where the job waits for another one, those about
            that one follow.
        conditions: of the job itself, in the order in which they are asked; none of one that runs
            or has ended.
    """

    job_id: int
    status: str | None
    reasons: list[str]
    conditions: list[Condition]


def diagnose(job_id: int, *, shows_errors: bool = True) -> Diagnosis:
    """Return why a job does not run, or how it has ended.

    Reads only, waits for no lock, and may be called at any time.

    Args:
        job_id: of the job.
        shows_errors: with the messages of errors, which may hold private data.
    """
    with on_shard_of(job_id):
        job = find_job(job_id, without=_LARGE)
        if job is None:
            return Diagnosis(job_id, None, [_absence_of(job_id)], [])
        return diagnose_row(job, shows_errors=shows_errors)


def diagnose_row(
    job: Any, *, shows_errors: bool, tenants: frozenset[int] | None = None
) -> Diagnosis:
    """Diagnose a job that is already loaded; with ``tenants``, hide what is not theirs."""
    look = partial(look_around, shows_errors=shows_errors, is_limited=tenants is not None)
    site = look(job)
    conditions, next_id = _check(site, job)
    reasons = [*_explain(site, job, conditions)]
    seen = {job.pk}
    while next_id is not None and next_id not in seen and len(seen) < _JOBS_AT_MOST:
        seen.add(next_id)
        other = find_job(next_id, without=_LARGE)
        if other is None:
            reasons.append(_absence_of(next_id))
            break
        if tenants is not None and other.tenant_id not in tenants:
            break
        site = look(other)
        checked, next_id = _check(site, other)
        reasons += _explain(site, other, checked)
    # What holds up several of them is said once.
    return Diagnosis(job.pk, str(job.status), list(dict.fromkeys(reasons)), conditions)


def _absence_of(job_id: int) -> str:
    if JobBatch.objects.filter(pk=job_id).exists():
        text = _("%(id)d is a batch, not a job. Its jobs are in the admin: batch:%(id)d")
    else:
        text = _(
            "There is no job %(id)d. Its transaction has not committed yet or was rolled back, or "
            'the job ended longer ago than PGJOBS["HISTORY_RETENTION"].'
        )
    return text % {"id": job_id}


def _explain(site: Site, job: Any, conditions: list[Condition]) -> list[str]:
    """Return the sentences about a job."""
    if isinstance(job, CompletedJob):
        return [_explain_end(site, job)]
    if job.status == JobStatus.RUNNING:
        return list(_explain_running(site, job))
    unmet = [reason for one in conditions if one.is_met is False for reason in one.reasons]
    return unmet or conditions[-1].reasons


def _check(site: Site, job: Any) -> tuple[list[Condition], int | None]:
    """Return what a job needs to be claimed, and the id of another one that has to end first."""
    if isinstance(job, CompletedJob) or job.status == JobStatus.RUNNING:
        return [], None
    time = [*find_expiry(site, job)]
    if job.status in WAITING:
        time += _explain_waiting(site, job)
    held, next_id = _find_what_holds(site, job)
    is_pending = job.status == JobStatus.PENDING
    breakers = list(find_breakers(site, job)) if is_pending else None
    if (job.held_by or "").startswith(BREAKER):
        held, breakers = [], held
    since = _("Since %(time)s.") % {"time": _local(job.scheduled_at)}
    conditions = [
        _condition(_("Its time has come"), time, since),
        _condition(_("It waits for nothing else"), held),
        _condition(_("Its queue is not paused"), find_pause(site, job), f"{job.queue_name}."),
        _condition(
            _("A worker serves its queue"),
            [*find_lack_of_workers(site, job), *find_unknown(site, job)],
            describe_workers(site, job),
        ),
    ]
    if locked := list(find_lock(site, job)):
        conditions.insert(0, _condition(_("Nobody has locked its row"), locked))
    conditions += [
        _condition(_("Its breaker is closed"), breakers),
        _condition(_("Its tenant is below its cap"), find_cap(site, job) if is_pending else None),
    ]
    is_next = is_pending and all(one.is_met for one in conditions)
    return [*conditions, _check_turn(site, job, is_asked=is_next)], next_id


def _local(instant: datetime) -> str:
    return f"{local_time(instant):%Y-%m-%d %H:%M:%S %Z}"


def _condition(need: str, problems: Iterable[str] | None, fact: str = "") -> Condition:
    if problems is None:
        return Condition(need, None, [])
    reasons = list(problems)
    return Condition(need, not reasons, reasons or [fact] * bool(fact))


def _check_turn(site: Site, job: Any, *, is_asked: bool) -> Condition:
    need = _("Its turn has come")
    if not is_asked:
        return Condition(need, None, [])
    ahead = list(find_ahead(site, job))
    has_room = any(one.free_for(job.queue_name) for one in site.workers_of(job.queue_name))
    return Condition(need, has_room and not ahead, [*ahead, explain_room(site, job, has_room)])


def _find_what_holds(site: Site, job: Any) -> tuple[list[str], int | None]:
    if not job.held_by:
        return [], None
    hold = find_hold(site.connection, job, site.now)
    reasons = [hold.in_words(is_short=site.is_limited), *find_ahead(site, job)]
    reasons += [str(_NO_MAINTENANCE)] if hold.is_over and site.vitals.leader_id is None else []
    return reasons, hold.job_id


def _explain_end(site: Site, job: Any) -> str:
    message = job.error_message if site.shows_errors else None
    error = ": ".join(filter(None, (job.error_class, message))) or _("No reason is on record")
    values = {
        "job": job.pk,
        "time": _local(job.completed_at),
        "error": error.rstrip("."),
    }
    if job.status == JobStatus.COMPLETED:
        return _("Job %(job)d has run, and was completed at %(time)s.") % values
    text = (
        _("Job %(job)d failed for good at %(time)s. %(error)s.")
        if job.status == JobStatus.DEAD
        else _("Job %(job)d was cancelled at %(time)s. %(error)s.")
    )
    again = _("To run it again: manage.py pgjobs_redrive %(job)d")
    return f"{text % values} {again % values}"


def _explain_running(site: Site, job: Any) -> Iterator[str]:
    late_by = site.now - job.lease_expires
    values = {"job": job.pk, "worker": site.name_of(job.locked_by)}
    if late_by > timedelta(0):
        text = _(
            "Job %(job)d was running in worker %(worker)s, which has died or cannot reach the "
            "database: its lease ended %(time)s ago. Maintenance hands the job on."
        )
        yield text % {**values, "time": span(late_by)}
        if site.vitals.leader_id is None:
            yield str(_NO_MAINTENANCE)
        return
    text = _("Job %(job)d is running in worker %(worker)s, for %(time)s.")
    yield text % {**values, "time": span(site.now - job.locked_at)}
    if job.cancel_requested:
        text = _(
            "Its cancellation was requested, and the handler of job %(job)d has not ended yet. If "
            "it never does, restart that worker."
        )
        yield text % values


def _explain_waiting(site: Site, job: Any) -> Iterator[str]:
    left = job.scheduled_at - site.now
    if left < -_STAGED_WITHIN:
        text = _("Job %(job)d has been due for %(time)s, and was not made pending.")
        yield text % {"job": job.pk, "time": span(-left)}
        if site.vitals.leader_id is None:
            yield str(_NO_MAINTENANCE)
        return
    then = _("It is due in %(time)s. To run it now: manage.py pgjobs_reschedule %(job)d")
    yield f"{_cause_of_delay(site, job)} {then % {'job': job.pk, 'time': span(left)}}"


def _cause_of_delay(site: Site, job: Any) -> str:
    last = site.last_attempt
    if job.status == JobStatus.SCHEDULED or last is None:
        return _("Job %(job)d is scheduled for later.") % {"job": job.pk}
    values = {
        "job": job.pk,
        "attempt": job.attempt,
        "most": job.max_attempts,
        "error": last.error_class or last.outcome,
        "worker": site.name_of(last.worker_id),
        "reason": ((last.error_message or "") if site.shows_errors else "").rstrip("."),
    }
    if last.outcome == Outcome.SNOOZED:
        text = _("Job %(job)d was snoozed by its handler.")
    elif last.outcome != Outcome.RELEASED:
        text = _("Job %(job)d has failed, attempt %(attempt)d of %(most)d, with %(error)s.")
    elif values["reason"]:
        text = _("Job %(job)d was given back by worker %(worker)s (%(reason)s).")
    else:
        text = _("Job %(job)d was given back by worker %(worker)s.")
    return text % values
