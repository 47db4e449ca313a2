"""Request a bulk action, or stop one.

A request is a ``BulkAct`` row, which has the same id as its audit log entry. Its ``wanted`` column
holds the filter that selects the jobs. A row covers one shard and one filter, so a request may
consist of several rows, its *parts*, which share a ``request_id``.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from datetime import datetime
from typing import Any, Final

from django.db import transaction
from django.db.models import Q
from django.db.models.functions import Now

from ...conf import get_connection
from ...exceptions import OperationError
from ...models import AuditEntry, BulkAct
from ...shards import on_shard, selected_shards
from ...store.operations.administer import list_bulk_actions, read_last_id
from ..access.actors import Actor, actor_name, require
from ..access.audit import record
from ..access.tenants import tenant_scope
from ..actions.reasons import check_reason
from ..all_shards import on_all_shards, shard_of_row
from ..filters import (
    ChosenJobs,
    JobFilter,
    UnfinishedFilter,
    UnsuccessfulFilter,
    for_action,
    list_former_names,
)
from .kinds import KINDS
from .pace import ALL_AT_ONCE, Pace, check_pace

_FILTERS: Final = {
    "chosen": ChosenJobs,
    "unfinished": UnfinishedFilter,
    "unsuccessful": UnsuccessfulFilter,
}
_TIME_FIELDS: Final = ("since", "until")

#: The number of job ids listed in the subject of the audit entry.
_MAX_SUBJECT_IDS: Final = 10


def ask(
    actor: Actor,
    act: str,
    wanted: JobFilter,
    *,
    reason: str = "",
    options: Mapping[str, Any] | None = None,
    pace: Pace = ALL_AT_ONCE,
    total: int,
    request_id: str = "",
) -> BulkAct:
    """Request that the maintenance process apply an action to all jobs that currently match.

    Jobs that are enqueued or die after the request aren't affected.

    Args:
        act: "cancel", "redrive", "reschedule", "replay", "move" or "purge".
        options: for "reschedule", ``at``: the new time in ISO 8601 format. For "move", the
            new ``queue`` and ``job``. For "cancel", ``skip_hooks``.
        total: the number of matching jobs, as counted by ``preview``.
        request_id: shared by the parts of one request, such as one per shard. They stop together.

    Raises:
        PermissionRequired: the actor may not perform this action.
        OperationError: the reason is invalid, or no single shard is selected.
    """
    kind = KINDS[act]
    require(actor, kind.permission)
    check_reason(reason)
    check_pace(pace)
    if len(selected_shards()) > 1:
        raise OperationError(
            "Bulk actions run on one shard. Call this inside on_shard() or ask_each()."
        )
    tenants = _matchable_tenants(actor, wanted)
    options = dict(options or {})
    # Stored, so that a deploy doesn't change which jobs the action selects.
    if former_names := list_former_names(wanted):
        options["former_names"] = former_names
    stored_filter = to_json(wanted)
    # The maintenance process of 0.15 ignores an unknown option, and would run the hooks. With an
    # unknown key in the filter, it leaves the action to a newer process.
    if options.get("skip_hooks"):
        stored_filter["skip_hooks"] = True
    with transaction.atomic(using=get_connection().alias):
        entry = record(
            actor,
            f"{act} jobs",
            describe(wanted),
            count=total,
            tenants=tenants,
            reason=reason,
            details={"options": options, "pace": asdict(pace), "request": request_id},
        )
        row: BulkAct = BulkAct.objects.create(
            id=entry.pk,
            act=act,
            asked_by=actor_name(actor),
            reason=reason,
            wanted=stored_filter,
            options=options,
            tenants=None if tenants is None else sorted(tenants),
            total=total,
            until_id=read_last_id(get_connection()),
            **asdict(pace),
        )
    return row


def requested_filter(action: BulkAct) -> JobFilter:
    """Return the requested filter."""
    return for_action(action.act, from_json(action.wanted))


def stop(actor: Actor, act_id: int, *, reason: str = "") -> bool:
    """Stop all parts of a bulk action after their current batch. Return False if it had ended.

    Raises:
        PermissionRequired: the actor may not perform this kind of action.
        OperationError: the bulk action doesn't exist, or belongs to other tenants.
    """
    with on_shard(shard_of_row(BulkAct, act_id)):
        act = BulkAct.objects.filter(pk=act_id).first()
        if act is None or not is_visible(actor, act):
            raise OperationError(f"Bulk action {act_id!r} doesn't exist.")
        request_id = AuditEntry.objects.get(pk=act_id).details.get("request")
    require(actor, KINDS[act.act].permission)
    check_reason(reason)
    is_part = Q(details__request=request_id) if request_id else Q(pk=act_id)
    return _stop_parts(actor, is_part, reason)


@on_all_shards
def _stop_parts(actor: Actor, is_part: Q, reason: str) -> bool:
    """Stop the unfinished bulk actions whose audit log entries match ``is_part``."""
    unfinished = BulkAct.objects.filter(ended_at=None)
    is_stopped = False
    for entry in AuditEntry.objects.filter(is_part, pk__in=list_bulk_actions(get_connection())):
        with transaction.atomic(using=get_connection().alias):
            part = unfinished.filter(pk=entry.pk)
            if part.update(ended_at=Now(), stopped={"by": actor_name(actor)}):
                action = f"stop to {entry.act}"
                is_stopped = True
                record(actor, action, entry.subject, tenants=entry.tenants, reason=reason)
    return is_stopped


def _matchable_tenants(actor: Actor, wanted: JobFilter) -> frozenset[int] | None:
    """Return the tenants whose jobs a filter can match; None for all."""
    allowed = tenant_scope(actor)
    tenant = getattr(wanted, "tenant", None)
    if tenant is None:
        return allowed
    return frozenset({tenant}) if allowed is None else allowed & {tenant}


def is_visible(actor: Actor, act: BulkAct) -> bool:
    """Return whether a bulk action affects only tenants in the actor's scope."""
    tenants = tenant_scope(actor)
    return tenants is None or (act.tenants is not None and tenants.issuperset(act.tenants))


def describe(wanted: JobFilter) -> str:
    """Describe a filter for the audit log."""
    if isinstance(wanted, ChosenJobs):
        listed = ", ".join(map(str, wanted.ids[:_MAX_SUBJECT_IDS]))
        return f"{listed} …" if len(wanted.ids) > _MAX_SUBJECT_IDS else listed
    values = _filter_values(wanted, timespec="seconds")
    return " ".join(f"{name}:{value}" for name, value in values.items()) or "all"


def to_json(wanted: JobFilter) -> dict[str, Any]:
    """Serialize a filter for storage."""
    (name,) = (name for name, kind in _FILTERS.items() if isinstance(wanted, kind))
    return {"filter": name, **_filter_values(wanted)}


def from_json(stored: Mapping[str, Any]) -> JobFilter:
    """Deserialize a stored filter."""
    values = {
        name: value for name, value in stored.items() if name not in {"filter", "skip_hooks"}
    }
    for name in _TIME_FIELDS:
        if name in values:
            values[name] = datetime.fromisoformat(values[name])
    if "ids" in values:
        values["ids"] = tuple(values["ids"])
    wanted: JobFilter = _FILTERS[stored["filter"]](**values)
    return wanted


def _filter_values(wanted: Any, *, timespec: str = "auto") -> dict[str, Any]:
    """Return the fields of a filter that are set, with times in ISO 8601 format."""
    values = {name: value for name, value in asdict(wanted).items() if value is not None}
    # ``all`` is not a condition, so it is not stored.
    values.pop("all", None)
    return {
        name: value.isoformat(timespec=timespec) if isinstance(value, datetime) else value
        for name, value in values.items()
    }
