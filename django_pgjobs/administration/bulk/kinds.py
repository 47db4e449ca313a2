"""The kinds of bulk actions: the permission each needs, and what it does to a batch of jobs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from django.utils.dateparse import parse_datetime

from ...store.execute import JobId
from .. import operations
from ..actors import Actor
from ..operations.moves import MOVE_JOB, move
from ..operations.rescheduling import RESCHEDULE_JOB, reschedule

#: Takes an actor, job ids, a reason and options, and returns the ids of the jobs that it changed.
Apply = Callable[[Actor, list[JobId], str, Mapping[str, Any]], list[JobId]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Kind:
    """An operation that can be run as a bulk action.

    Attributes:
        apply: performs the operation on one batch.
        is_watched: whether the jobs run again, so that their outcomes decide if it continues.
    """

    name: str
    permission: str
    apply: Apply
    is_watched: bool = False


def _cancel(
    actor: Actor, ids: list[JobId], reason: str, options: Mapping[str, Any]
) -> list[JobId]:
    done = operations.cancel(actor, ids, reason=reason)
    return done.cancelled + done.requested


def _redrive(
    actor: Actor, ids: list[JobId], reason: str, options: Mapping[str, Any]
) -> list[JobId]:
    return operations.redrive(actor, ids, reason=reason).redriven


def _reschedule(
    actor: Actor, ids: list[JobId], reason: str, options: Mapping[str, Any]
) -> list[JobId]:
    at = parse_datetime(options["at"]) if options.get("at") else None
    return reschedule(actor, ids, at=at, reason=reason).rescheduled


def _move(actor: Actor, ids: list[JobId], reason: str, options: Mapping[str, Any]) -> list[JobId]:
    queue, job = options.get("queue"), options.get("job")
    return move(actor, ids, queue=queue, job=job, reason=reason).moved


def _purge(actor: Actor, ids: list[JobId], reason: str, options: Mapping[str, Any]) -> list[JobId]:
    return operations.purge(actor, ids, reason=reason).purged


KINDS: Final[Mapping[str, Kind]] = {
    kind.name: kind
    for kind in (
        Kind(name="cancel", permission=operations.CANCEL_JOB, apply=_cancel),
        Kind(name="redrive", permission=operations.REDRIVE_JOB, apply=_redrive, is_watched=True),
        Kind(name="reschedule", permission=RESCHEDULE_JOB, apply=_reschedule),
        Kind(name="move", permission=MOVE_JOB, apply=_move),
        Kind(name="purge", permission=operations.PURGE_JOB, apply=_purge),
    )
}
