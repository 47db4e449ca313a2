"""The overview's list of holds: what is paused or capped, by whom, why, and how to resume it.

A *hold* is something that an operator has set to keep jobs from starting: a paused queue or job
name, a tenant's cap, or a limit that is overridden with 0 or a lower number. A limit can be
overridden as a whole, for a tenant, or for one *key*, which is one value of its ``by`` arguments.
Pauses are always listed, and caps only while their jobs are late.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

import psycopg
from django.http import HttpRequest

from ...conf import PgJobsSettings
from ...definitions.gates.keys import shared_key, split_key
from ...monitoring.durations import duration
from ...monitoring.status.health import HealthData, read_health_data
from ...monitoring.status.lateness import MAX_GATES_PER_KIND, is_late
from ...monitoring.status.problems import COUNT_AT_MOST, Kind, Problem, format_job_count
from ...monitoring.wait_reasons import Pause
from ...operations.access.actors import display_actor_name, has_permission
from ...operations.actions.limits import CHANGE_LIMIT
from ...operations.actions.tenant_caps import CHANGE_TENANT
from ...operations.tenant_names import format_tenant
from ...schema.gate_names import LIMIT, PAUSE
from ...store.monitoring.holds import StoredHold, list_holds
from ...store.monitoring.server import ServerMode
from ...store.monitoring.stuck import BlockedJobs
from ...utils.translation import gettext as _
from ..common.links import optional_url
from ..gates.limit_pages import label_key
from ..tenant_actions import describe_cap
from .pauses import describe_pause

#: How many holds of each kind are read, and how far a tenant's pending jobs are counted.
_READ_AT_MOST: Final = 20
_COUNTED_AT_MOST: Final = 1_000


@dataclass(frozen=True, kw_only=True)
class HealthDataWithHolds(HealthData):
    """Health data, plus the holds on limits, keys and tenants.

    It is a separate class because the workers' role has no grant on the audit log, which says who
    has set a hold.
    """

    holds: list[StoredHold]


@dataclass(frozen=True, slots=True, kw_only=True)
class HoldNotice:
    """A hold, and the button that ends it. What the user may not see or do is empty.

    Attributes:
        jobs: how many jobs are waiting for it.
        has_more: whether there are more than were counted.
        ends_in: None if it has no end time.
    """

    text: str
    actor: str
    reason: str
    age: timedelta | None
    jobs: int
    has_more: bool
    label: str
    url: str
    ends_in: timedelta | None = None

    @property
    def facts(self) -> str:
        """Its backlog, who has set it, and when it ends."""
        jobs = format_job_count(self.jobs, has_more=self.has_more)
        sentences = [_("Waiting jobs: %(jobs)s.") % {"jobs": jobs}]
        if self.actor and self.age is not None:
            values = {"actor": display_actor_name(self.actor), "time": duration(self.age)}
            sentences.append(_("Set by %(actor)s %(time)s ago.") % values)
        if self.ends_in is not None:
            time_left = duration(max(self.ends_in, timedelta(0)))
            sentences.append(_("It ends in %(time)s.") % {"time": time_left})
        return " ".join(sentences)


def read_with_holds(
    connection: psycopg.Connection[Any], settings: PgJobsSettings, mode: ServerMode | None = None
) -> HealthDataWithHolds:
    """Return what ``read_health_data`` does, and the holds."""
    health = read_health_data(connection, settings, mode)
    blocked_by_limits = [jobs for jobs in health.backlog.blocked if jobs.gate.startswith(LIMIT)]
    queues_with_pending = [queue for queue in health.queues if queue.pending]
    # The health check reads the occupancy of workers only for queues that are late.
    late_queues = [queue for queue in queues_with_pending if queue.queue_name in health.occupancy]
    waiting_gates: set[str] = set()
    late_gates: set[str] = set()
    for jobs in blocked_by_limits:
        gates = _gate_and_its_parents(jobs.gate)
        waiting_gates |= gates
        if is_late(jobs):
            late_gates |= gates
    # A queue's ``tenants`` don't include 0, which stands for jobs without a tenant.
    waiting_tenants = {0, *(tenant for queue in queues_with_pending for tenant in queue.tenants)}
    # ``walked``, ``counted`` and ``most`` bound the gates that are scanned, the pending jobs that
    # are counted, and the holds of each kind.
    holds = list_holds(
        connection,
        waiting_gates=waiting_gates,
        late_gates=late_gates,
        waiting_tenants=waiting_tenants,
        late_tenants={tenant for queue in late_queues for tenant in queue.tenants},
        queues=[queue.queue_name for queue in queues_with_pending],
        walked=MAX_GATES_PER_KIND,
        counted=_COUNTED_AT_MOST,
        most=_READ_AT_MOST,
    )
    return HealthDataWithHolds(**vars(health), holds=holds)


def _gate_and_its_parents(gate: str) -> set[str]:
    """Return the gates whose overrides apply at a gate: its own, its tenant's and its limit's.

    For ``limit api/tenant 7,"eu"``, the other two are ``limit api/tenant 7`` and ``limit api``.
    """
    limit, _slash, key = gate.partition("/")
    tenant, _arguments = split_key(key)
    if tenant is None:
        return {gate, limit}
    return {gate, limit, f"{limit}/{shared_key({}, (), tenant_id=tenant)}"}


def visible_holds(request: HttpRequest, health: HealthDataWithHolds | None) -> list[StoredHold]:
    """Return the holds on limits, keys and tenants that the user may see."""
    return [hold for hold in health.holds if _may_view(request, hold)] if health else []


def describe_holds(
    request: HttpRequest,
    health: HealthDataWithHolds | None,
    problems: Collection[Problem],
    names: dict[int, str],
) -> list[HoldNotice]:
    """Return the holds that the user may see, the largest backlog first.

    Pauses that one of ``problems`` already reports are left out.
    """
    if health is None:
        return []
    notices: list[HoldNotice] = []
    if has_permission(request.user, "django_pgjobs.view_activejob"):
        reported = {(problem.kind, problem.name) for problem in problems}
        notices += _pause_notices(request, health, reported)
    holds = visible_holds(request, health)
    # A limit's hold has the ``subject`` NAME, or NAME/KEY if it is for a tenant or a key. With the
    # prefix LIMIT, that is the name of its gate. Only a tenant's cap has a ``tenant_id``.
    paused_key_gates = {
        LIMIT + hold.subject for hold in holds if hold.is_pause and "/" in hold.subject
    }
    for hold in holds:
        if hold.tenant_id is not None:
            notices.append(_tenant_notice(request, hold, format_tenant(hold.tenant_id, names)))
            continue
        gate = LIMIT + hold.subject
        parent_gates = _gate_and_its_parents(gate) - {gate}
        # Leave out a key whose tenant is paused. The key inherits that pause, which only the
        # tenant's button ends.
        if paused_key_gates.isdisjoint(parent_gates):
            notices.append(_limit_notice(request, hold, health.backlog.blocked, names))
    return sorted(notices, key=lambda notice: -notice.jobs)


def _may_view(request: HttpRequest, hold: StoredHold) -> bool:
    model = "limit" if hold.tenant_id is None else "tenantconfig"
    return has_permission(request.user, f"django_pgjobs.view_{model}")


def tenant_of_hold(hold: StoredHold) -> int | None:
    """Return the tenant that a hold applies to, if any."""
    tenant, _arguments = split_key(hold.subject.partition("/")[2])
    return hold.tenant_id or tenant


def _pause_notices(
    request: HttpRequest, health: HealthData, reported: Collection[tuple[Kind, str]]
) -> Iterator[HoldNotice]:
    for pause in health.pauses:
        name = pause.job_name
        if (Kind.PAUSED_JOB, name) not in reported:
            blocked = [jobs for jobs in health.backlog.blocked if jobs.gate == PAUSE + name]
            yield _pause_notice(
                request,
                pause,
                jobs=sum(jobs.jobs for jobs in blocked),
                has_more=any(jobs.has_more for jobs in blocked),
            )
    for queue in health.queues:
        name = queue.queue_name
        if queue.is_paused and (Kind.PAUSED_QUEUE, name) not in reported:
            has_more = queue.pending >= COUNT_AT_MOST
            yield _pause_notice(request, queue, jobs=queue.pending, has_more=has_more)


def _pause_notice(request: HttpRequest, pause: Pause, *, jobs: int, has_more: bool) -> HoldNotice:
    notice = describe_pause(request, pause)
    return HoldNotice(
        text=notice.text,
        actor=pause.paused_by,
        reason=notice.reason,
        age=pause.paused_for,
        jobs=jobs,
        has_more=has_more,
        label=_("Resume…"),
        url=notice.resume,
        ends_in=pause.resumes_in,
    )


def _limit_notice(
    request: HttpRequest,
    hold: StoredHold,
    all_blocked: Sequence[BlockedJobs],
    names: dict[int, str],
) -> HoldNotice:
    name, _slash, key = hold.subject.partition("/")
    blocked = [
        jobs for jobs in all_blocked if LIMIT + hold.subject in _gate_and_its_parents(jobs.gate)
    ]
    if not key:
        text = _("Limit %(name)s is paused for all jobs.")
    elif hold.is_pause:
        text = _("Limit %(name)s is paused for %(key)s.")
    else:
        text = _("Limit %(name)s is lowered for %(key)s.")
    # A lowered limit may be a customer's plan, so it is changed instead of removed.
    url = optional_url(
        request, "limit", "resume" if hold.is_pause else "override", name=name, key=key
    )
    return HoldNotice(
        text=text % {"name": name, "key": label_key(key, names)},
        **_attribution(request, hold),
        jobs=sum(jobs.jobs for jobs in blocked),
        has_more=any(jobs.has_more for jobs in blocked),
        label=_("Resume…") if hold.is_pause else _("Change…"),
        url=url if has_permission(request.user, CHANGE_LIMIT) else "",
    )


def _tenant_notice(request: HttpRequest, hold: StoredHold, tenant: str) -> HoldNotice:
    page = "resume" if hold.is_pause else "uncap"
    url = optional_url(request, "tenantconfig", page, tenant=hold.subject)
    return HoldNotice(
        text=describe_cap(tenant, hold.concurrency),
        **_attribution(request, hold),
        jobs=hold.pending,
        has_more=hold.pending >= _COUNTED_AT_MOST,
        label=_("Resume…") if hold.is_pause else _("Remove cap…"),
        url=url if has_permission(request.user, CHANGE_TENANT) else "",
    )


def _attribution(request: HttpRequest, hold: StoredHold) -> dict[str, Any]:
    """Return who has set a hold, why and when, which comes from the audit log."""
    if not has_permission(request.user, "django_pgjobs.view_auditentry"):
        return {"actor": "", "reason": "", "age": None}
    return {"actor": hold.actor, "reason": hold.reason, "age": hold.age}
