"""Diagnosis of a blocked job: the breaker, limit, group, job or batch that holds it."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Final

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from ..models import ActiveJob, Breaker, Limit
from ..store.execute import Executor
from ..store.monitoring.gates import LimitCapacity, find_next_of_group, read_limit_capacity
from .durations import duration
from .findings import grouped

#: Jobs are counted no further.
COUNT_AT_MOST: Final = 10_000

_TOO_MANY_FAILURES: Final = re.compile(
    r"(?P<failures>\d+) of (?P<seen>\d+) attempts failed in (?P<seconds>\S+) s\."
)


@dataclass(frozen=True, slots=True)
class Hold:
    """The reason why a job is blocked.

    Attributes:
        reason: a sentence.
        details: of what all tenants share, with what to do.
        job_id: of the job that has to end first.
        is_over: nothing holds the job any more; it is unblocked within seconds.
    """

    reason: str
    details: str = ""
    job_id: int | None = None
    is_over: bool = False

    def in_words(self, *, is_short: bool) -> str:
        """Return the reason with its details; with ``is_short``, the reason alone."""
        return self.reason if is_short else f"{self.reason} {self.details}".rstrip()


def find_hold(connection: Executor, job: Any, now: datetime) -> Hold:
    """Return what holds a blocked job."""
    kind, _space, name = job.held_by.partition(" ")
    return _FINDERS[kind](connection, job, name, now)


def reason_of(breaker: Any) -> str:
    """Translate why a breaker has changed. It is stored in English, or as an operator put it."""
    if counts := _TOO_MANY_FAILURES.fullmatch(breaker.reason):
        return _("%(failures)s of %(seen)s attempts failed in %(seconds)s s.") % counts.groupdict()
    known = {
        "It lets probes through.": _("It lets probes through."),
        "A probe failed.": _("A probe failed."),
    }
    return known.get(breaker.reason, str(breaker.reason))


def explain_breaker(job: Any, breaker: Any, now: datetime) -> Hold:
    """Return why a job waits for an open or half-open circuit breaker."""
    text = _("Job %(job)d waits for the breaker '%(breaker)s', which is %(state)s.")
    then = _("It stays so until somebody closes it in the admin, under Limits.")
    values = {"job": job.pk, "breaker": breaker.name, "state": breaker.get_state_display()}
    if breaker.retry_at is not None:
        then = _("The next probes run in %(time)s. Close it sooner in the admin, under Limits.")
        values["time"] = span(max(breaker.retry_at - now, timedelta(0)))
    return Hold(text % values, f"{reason_of(breaker)} {then % values}".lstrip())


def _find_breaker(connection: Executor, job: Any, name: str, now: datetime) -> Hold:
    breaker = Breaker.objects.filter(pk=name).exclude(state=Breaker.State.CLOSED).first()
    if breaker is None:
        return _over(job, _("the breaker '%(name)s'") % {"name": name})
    return explain_breaker(job, breaker, now)


def _find_limit(connection: Executor, job: Any, gate: str, now: datetime) -> Hold:
    limit = Limit.objects.filter(pk=gate.partition("/")[0]).first()
    room = read_limit_capacity(connection, f"limit {gate}")
    shortage = None if limit is None or room is None else _shortage(job, limit, room)
    if shortage is None:
        return _over(job, _("the limit '%(name)s'") % {"name": gate})
    text = _("Job %(job)d waits for the limit '%(limit)s'.") % {"job": job.pk, "limit": gate}
    return Hold(text, shortage)


def _shortage(job: Any, limit: Any, room: LimitCapacity) -> str | None:
    """Return what a limit is short of for a job, and what to do; None if of nothing."""
    cost = job.held_cost or 1
    if 0 in {limit.seats, limit.uses}:
        return _("It is closed: it lets 0 jobs run. Open it in the admin, under Limits.")
    if room.seats is not None and room.seats < min(cost, limit.seats):
        return _(
            "It lets %(most)d run at a time. These run: %(jobs)s. Raise it in the admin, under "
            "Limits, or see what those jobs are doing."
        ) % {"most": limit.seats, "jobs": ", ".join(map(str, room.inside))}
    if room.uses is not None and room.uses < min(cost, limit.uses):
        return _(
            "It lets %(most)d begin in %(period)s. There is room again in %(time)s. Raise it in "
            "the admin, under Limits."
        ) % {"most": limit.uses, "period": span(limit.period), "time": span(room.opens_in)}
    return None


def _find_group(connection: Executor, job: Any, gate: str, now: datetime) -> Hold:
    key = gate.partition("/")[2]
    first = find_next_of_group(connection, f"group {gate}")
    if first in {None, job.pk}:
        return _over(job, _("its turn in the group '%(name)s'") % {"name": key})
    text = _(
        "Job %(job)d waits for job %(first)d: jobs of the group '%(group)s' run one at a time. If "
        "that one need not run: manage.py pgjobs_cancel %(first)d"
    )
    return Hold(text % {"job": job.pk, "first": first, "group": key}, job_id=first)


def _find_job(connection: Executor, job: Any, parent: str, now: datetime) -> Hold:
    if not ActiveJob.objects.filter(pk=int(parent)).exists():
        return _over(job, _("job %(id)s") % {"id": parent})
    text = _("Job %(job)d runs after job %(parent)s, which has not ended.")
    return Hold(text % {"job": job.pk, "parent": parent}, job_id=int(parent))


def _find_batch(connection: Executor, job: Any, batch: str, now: datetime) -> Hold:
    members = ActiveJob.objects.filter(batch_id=int(batch)).order_by("id")
    left = list(members.values_list("id", flat=True)[:COUNT_AT_MOST])
    if not left:
        return _over(job, _("batch %(id)s") % {"id": batch})
    text = _(
        "Job %(job)d runs after batch %(batch)s. Not ended: %(jobs)s, the first of them job "
        "%(first)d."
    )
    values = {"job": job.pk, "batch": batch, "jobs": count_jobs(len(left)), "first": left[0]}
    return Hold(text % values, job_id=left[0])


def _over(job: Any, what: str) -> Hold:
    text = _(
        "Job %(job)d has waited for %(what)s, and may run now: it is unblocked within seconds."
    )
    return Hold(text % {"job": job.pk, "what": what}, is_over=True)


_FINDERS: Final[dict[str, Callable[[Executor, Any, str, datetime], Hold]]] = {
    "breaker": _find_breaker,
    "limit": _find_limit,
    "group": _find_group,
    "job": _find_job,
    "batch": _find_batch,
}


def count_jobs(number: int) -> str:
    """Return ``1 job``, ``2 jobs`` or ``10,000 jobs or more``."""
    if number >= COUNT_AT_MOST:
        return _("%(count)s jobs or more") % {"count": grouped(COUNT_AT_MOST)}
    return ngettext("%(count)s job", "%(count)s jobs", number) % {"count": grouped(number)}


def span(time: timedelta | None) -> str:
    """Return a duration in words, of whole seconds."""
    return duration(timedelta(seconds=round((time or timedelta(0)).total_seconds())))
