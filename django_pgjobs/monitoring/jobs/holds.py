"""Explain why a job is blocked by a breaker, limit, group, parent job or batch.

A blocked job's ``held_by`` is the name of its gate: a prefix for the kind, and then a name or an
id, as in ``limit api`` or ``job 42``. Each kind has a ``_find_…`` function, listed in
``_FINDERS``, which returns the explanation as a ``Hold``.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Final

from ...models import ActiveJob, Breaker
from ...schema.gate_names import (
    BATCH,
    BREAKER,
    GROUP,
    JOB,
    KEY,
    LIMIT,
    PAUSE,
    SCHEDULE,
    gate_label,
    split_gate,
)
from ...store.execute import Executor
from ...store.gates.breakers import PACING_REASON, BreakerState
from ...store.monitoring.gates import (
    LimitCapacity,
    find_job_ahead,
    find_next_of_group,
    read_limit_capacity,
)
from ...store.monitoring.stuck import LimitRule, list_blockers, list_limit_rules
from ...utils.translation import gettext as _
from ..durations import duration, local_time
from ..status.problems import COUNT_AT_MOST, count_jobs
from ..wait_reasons import explain_limit_pause
from .restarts import explain_wait_for_hook

_TOO_MANY_FAILURES: Final = re.compile(
    r"(?P<failures>\d+) of (?P<seen>\d+) attempts failed in (?P<seconds>\S+) s\."
)


@dataclass(frozen=True, slots=True)
class Hold:
    """The reason why a job is blocked.

    Attributes:
        reason: a one-sentence explanation.
        details: what to do about it. It describes state that all tenants share.
        job_id: the job that has to finish first, if any.
        is_over: nothing blocks the job anymore, and it will be unblocked in its turn.
    """

    reason: str
    details: str = ""
    job_id: int | None = None
    is_over: bool = False

    def as_text(self, *, is_short: bool) -> str:
        """Return the reason and its details, or only the reason if ``is_short``."""
        return self.reason if is_short else f"{self.reason} {self.details}".rstrip()


def find_hold(connection: Executor, job: ActiveJob, now: datetime) -> Hold:
    """Return the reason why a job is blocked."""
    prefix, name = split_gate(str(job.held_by))
    return _FINDERS[prefix](connection, job, name, now)


def add_line_position(hold: Hold, job: ActiveJob) -> Hold:
    """Amend the hold of a job that isn't first in line: the jobs ahead get any free capacity."""
    prefix, gate = split_gate(str(job.held_by))
    # This applies only to limits, and not to the built-in one for a schedule's runs.
    if prefix != LIMIT or str(job.held_by).startswith(SCHEDULE):
        return hold
    order = _(
        "The jobs ahead of it go first, which adds to its wait. At a limit, priority decides the "
        "order within one tenant, whatever the queue. Its priority is %(priority)d; a higher one "
        "moves it ahead."
    ) % {"priority": job.priority}
    reason = _blocked_by_limit(job, gate) if hold.is_over else hold.reason
    return replace(hold, reason=reason, details=f"{hold.details} {order}".lstrip())


def translate_breaker_reason(breaker: Breaker | BreakerState) -> str:
    """Translate a breaker's stored reason, unless an operator wrote it."""
    if counts := _TOO_MANY_FAILURES.fullmatch(breaker.reason):
        return _("%(failures)s of %(seen)s attempts failed in %(seconds)s s.") % counts.groupdict()
    translations = {
        "It lets probes through.": _("It lets probes through."),
        "Too many jobs failed in a row.": _("Too many jobs failed in a row."),
        "A probe failed.": _("A probe failed."),
        PACING_REASON: _(
            "The receiver answered 429, so events are sent as fast as it accepts them."
        ),
    }
    return translations.get(breaker.reason, str(breaker.reason))


def explain_breaker(job: ActiveJob, breaker: Breaker, now: datetime) -> Hold:
    """Explain that a job is blocked by an open or half-open circuit breaker."""
    text = _("Job #%(job)d is blocked by breaker '%(breaker)s', which is %(state)s.")
    advice = _("No probe is scheduled. You can close it in the admin, under Limits.")
    values = {"job": job.pk, "breaker": breaker.label, "state": breaker.get_state_display()}
    if breaker.retry_at is not None and breaker.retry_at <= now:
        advice = _("Its probes are due. They run only while the maintenance process is running.")
    elif breaker.retry_at is not None:
        advice = _("The next probes run in %(time)s. You can close it in the admin, under Limits.")
        values["time"] = rounded_duration(breaker.retry_at - now)
    return Hold(text % values, f"{translate_breaker_reason(breaker)} {advice % values}".lstrip())


def _find_job_pause(connection: Executor, job: ActiveJob, name: str, now: datetime) -> Hold:
    """Explain the wait after a pause. While the pause lasts, the job has a ``Reason`` instead."""
    return _explain_ended_wait(job, _("the end of a pause"))


def _find_breaker(connection: Executor, job: ActiveJob, name: str, now: datetime) -> Hold:
    breaker = Breaker.objects.filter(pk=name).exclude(state=Breaker.State.CLOSED).first()
    if breaker is None:
        return _explain_ended_wait(job, _("breaker '%(name)s'") % {"name": gate_label(name)})
    return explain_breaker(job, breaker, now)


def _find_limit(connection: Executor, job: ActiveJob, gate: str, now: datetime) -> Hold:
    """Explain a wait at a limit.

    There are three causes, checked in this order. The limit is *exhausted*, because a job has
    raised ``LimitExhausted``. It has a *shortage* of permits. Or another job is ahead in its line.
    """
    limit = next(iter(list_limit_rules(connection, [gate])), None)
    if limit and limit.is_of_schedule:
        return _explain_earlier_run(connection, job, limit)
    # ``held_cost`` is how many permits the job needs. It fits the rate limit once at most
    # ``spare`` permits are in use.
    spare = 0
    if limit and limit.per_period:
        spare = max(0, limit.per_period - (job.held_cost or 1))
    capacity = read_limit_capacity(connection, LIMIT + gate, spare=spare)
    shortage = None
    if limit is not None and capacity is not None:
        shortage = _explain_shortage(job, limit, capacity)
    if capacity is not None and capacity.exhausted_for:
        hold = _explain_exhaustion(job, gate, now, capacity.exhausted_for)
        # ``opens_in`` is the time until the rate limit has room. If that is after the end of the
        # exhaustion, say that instead.
        if shortage and capacity.opens_in and capacity.opens_in > capacity.exhausted_for:
            return replace(hold, details=shortage)
        return hold
    details = shortage or _explain_position(connection, job)
    if details is None:
        return _explain_ended_wait(job, _("limit '%(name)s'") % {"name": gate})
    return Hold(_blocked_by_limit(job, gate), details)


def _explain_earlier_run(connection: Executor, job: ActiveJob, limit: LimitRule) -> Hold:
    """Explain a wait at the built-in limit that starts a schedule's runs one at a time."""
    running = list_blockers(connection, [limit.gate], most=1)
    if not running:
        return _explain_ended_wait(job, _("another run of its schedule"))
    text = _("Job #%(job)d is waiting for job #%(other)d, another run of schedule '%(name)s'.")
    details = _('The runs of a schedule start one at a time, unless it has overlap="allow".')
    values = {"job": job.pk, "other": running[0].id, "name": limit.name}
    return Hold(text % values, details, job_id=running[0].id)


def _explain_position(connection: Executor, job: ActiveJob) -> str | None:
    """Name the job that is ahead in the limit's line, or return None if there is none."""
    gate = str(job.held_by)
    ahead = find_job_ahead(connection, gate, tenant_id=job.tenant_id, job_name=job.job_name)
    text = _(
        "It is in line behind job #%(id)d, which needs more permits or waits for another limit: "
        "manage.py pgjobs_why %(id)d"
    )
    return None if ahead is None else text % {"id": ahead}


def _blocked_by_limit(job: ActiveJob, gate: str) -> str:
    return _("Job #%(job)d is blocked by limit '%(limit)s'.") % {"job": job.pk, "limit": gate}


def _explain_exhaustion(job: ActiveJob, gate: str, now: datetime, remaining: timedelta) -> Hold:
    text = _("Job #%(job)d is blocked by limit '%(limit)s', which is exhausted until %(time)s.")
    details = _(
        "A job raised LimitExhausted. The jobs resume in %(left)s, or when you resume the limit "
        "in the admin, under Limits."
    )
    until = f"{local_time(now + remaining):%H:%M:%S %Z}"
    values = {"job": job.pk, "limit": gate, "time": until, "left": rounded_duration(remaining)}
    return Hold(text % values, details % values)


def _explain_shortage(job: ActiveJob, limit: LimitRule, capacity: LimitCapacity) -> str | None:
    """Explain why a limit has no capacity for a job; return None if it has enough."""
    cost = job.held_cost or 1
    if pause := explain_limit_pause(limit):
        return pause.as_text()
    # ``seats`` are the free permits of the concurrency limit, and ``uses`` those of the rate
    # limit. A job that costs more than the whole limit needs only all of its permits.
    if capacity.seats is not None and capacity.seats < min(cost, limit.concurrency or cost):
        return _(
            "The limit allows a concurrency of %(most)d and is held by: %(jobs)s. Check those "
            "jobs, or raise the limit in the admin, under Limits."
        ) % {
            "most": limit.concurrency,
            "jobs": ", ".join(f"#{holder}" for holder in capacity.inside),
        }
    if capacity.uses is not None and capacity.uses < min(cost, limit.per_period or cost):
        return _(
            "The rate limit is %(most)d per %(period)s, and capacity frees up in %(time)s. You "
            "can raise it in the admin, under Limits."
        ) % {
            "most": limit.per_period,
            "period": rounded_duration(limit.period),
            "time": rounded_duration(capacity.opens_in),
        }
    return None


def _find_group(connection: Executor, job: ActiveJob, gate: str, now: datetime) -> Hold:
    key = gate.partition("/")[2]
    first = find_next_of_group(connection, GROUP + gate)
    if first in {None, job.pk}:
        return _explain_ended_wait(job, _("its turn in group '%(name)s'") % {"name": key})
    text = _(
        "Job #%(job)d is waiting for job #%(first)d, because jobs in group '%(group)s' run one at "
        "a time. If that job is not needed, cancel it: manage.py pgjobs_cancel %(first)d"
    )
    return Hold(text % {"job": job.pk, "first": first, "group": key}, job_id=first)


def _find_job(connection: Executor, job: ActiveJob, parent: str, now: datetime) -> Hold:
    awaited = ActiveJob.objects.filter(pk=int(parent)).only("job_name").first()
    if awaited is None:
        return _explain_ended_dependency(job, _("job #%(id)s") % {"id": parent})
    # The job may be the restart of a cancelled job, and wait for that job's on_failure hook.
    if reason := explain_wait_for_hook(job, awaited):
        return Hold(reason, job_id=awaited.pk)
    text = _("Job #%(job)d depends on job #%(parent)s, which has not finished.")
    return Hold(text % {"job": job.pk, "parent": parent}, job_id=int(parent))


def _find_batch(connection: Executor, job: ActiveJob, batch: str, now: datetime) -> Hold:
    members = ActiveJob.objects.filter(batch_id=int(batch)).order_by("id")
    unfinished_ids = list(members.values_list("id", flat=True)[:COUNT_AT_MOST])
    if not unfinished_ids:
        return _explain_ended_dependency(job, _("batch #%(id)s") % {"id": batch})
    text = _(
        "Job #%(job)d depends on batch #%(batch)s, which has %(jobs)s left to finish, starting "
        "with job #%(first)d."
    )
    values = {
        "job": job.pk,
        "batch": batch,
        "jobs": count_jobs(len(unfinished_ids)),
        "first": unfinished_ids[0],
    }
    return Hold(text % values, job_id=unfinished_ids[0])


def _find_superseded(connection: Executor, job: ActiveJob, name: str, now: datetime) -> Hold:
    """Explain that a newer job with the same key has superseded this one."""
    text = _("Job #%(job)d was superseded by a newer job, and will be cancelled within seconds.")
    return Hold(text % {"job": job.pk}, is_over=True)


def _explain_ended_dependency(job: ActiveJob, what: str) -> Hold:
    text = _(
        "Job #%(job)d was waiting for %(what)s and will be unblocked within seconds, if all its "
        "dependencies are met. Otherwise it waits for the next one, or is cancelled."
    )
    return Hold(text % {"job": job.pk, "what": what}, is_over=True)


def _explain_ended_wait(job: ActiveJob, what: str) -> Hold:
    """Explain that ``what`` no longer blocks the job, which is about to be unblocked."""
    text = _("Job #%(job)d was waiting for %(what)s and will be unblocked within seconds.")
    return Hold(text % {"job": job.pk, "what": what}, is_over=True)


_FINDERS: Final[dict[str, Callable[[Executor, ActiveJob, str, datetime], Hold]]] = {
    BREAKER: _find_breaker,
    PAUSE: _find_job_pause,
    LIMIT: _find_limit,
    GROUP: _find_group,
    KEY: _find_superseded,
    JOB: _find_job,
    BATCH: _find_batch,
}


def rounded_duration(time: timedelta | None) -> str:
    """Format a duration, rounded to whole seconds."""
    return duration(timedelta(seconds=round((time or timedelta(0)).total_seconds())))
