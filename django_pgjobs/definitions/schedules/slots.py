"""Schedule slots: build the job of a slot, and read the slot back from the job's meta."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Protocol

from ...store.schedules import Firing
from ..arguments.payloads import encode
from ..definition import JobDefinition


@dataclass(frozen=True, slots=True, kw_only=True)
class Defaults:
    """Options of a job for which neither its schedule nor its declaration has any."""

    queue: str
    max_attempts: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledSlot:
    """The slot for which a schedule enqueued a job.

    Attributes:
        schedule: name of the schedule.
        at: the due time, in UTC; None for a run by hand.
        missed: missed slots that the job replaces, where the schedule collapses them; of many, the
            latest.
        is_all: whether ``missed`` is complete.
    """

    schedule: str
    at: datetime | None
    missed: tuple[datetime, ...] = ()
    is_all: bool = True


class MissedSlots(Protocol):
    """Slots without a job of their own, and whether these are all of them."""

    @property
    def slots(self) -> tuple[datetime, ...]: ...

    @property
    def is_all(self) -> bool: ...


def firing_of(
    schedule_id: int,
    schedule_name: str,
    slot: datetime | None,
    definition: JobDefinition | None,
    defaults: Defaults,
    *,
    payload: str = "{}",
    jitter: timedelta = timedelta(0),
    missed: MissedSlots | None = None,
) -> Firing:
    """Return the job to enqueue for a slot.

    Args:
        schedule_id: of the schedule.
        schedule_name: for the job's meta, with the slot.
        slot: the due time; None for a run by hand.
        definition: of the job, in a process that has it.
        defaults: for what neither the schedule nor the definition says.
        payload: of the schedule.
        jitter: by how much later it may start.
        missed: the slots that it stands for too.
    """
    meta: dict[str, Any] = {"schedule": schedule_name}
    if slot is not None:
        meta["slot"] = slot.isoformat()
    if missed is not None:
        slots = [missed_slot.isoformat() for missed_slot in missed.slots]
        meta["missed"] = {"count": len(slots), "is_all": missed.is_all, "slots": slots}
    return Firing(
        schedule_id=schedule_id,
        slot_at=slot,
        jitter=jitter,
        queue=(definition and definition.queue) or defaults.queue,
        priority=definition.priority if definition else 0,
        max_attempts=(definition and definition.max_attempts) or defaults.max_attempts,
        group_key=definition.group_of(payload) if definition else None,
        idempotency_key=_key_of(definition, payload),
        meta=encode(meta),
    )


def _key_of(definition: JobDefinition | None, payload: str) -> str | None:
    # A slot has its time, and is not pushed back: its job has no key, as all that are debounced.
    if definition is None or definition.debounce is not None:
        return None
    return definition.unique_key_of(payload)


def slot_of(meta: str | None) -> ScheduledSlot | None:
    """Return the slot in a job's meta, a JSON text; None for a job of no schedule."""
    # Cheaper than decoding, and most jobs have no schedule.
    if meta is None or '"schedule"' not in meta:
        return None
    values = json.loads(meta)
    if "schedule" not in values:
        return None
    missed = values.get("missed", {"slots": [], "is_all": True})
    at = values.get("slot")
    return ScheduledSlot(
        schedule=values["schedule"],
        at=None if at is None else datetime.fromisoformat(at),
        missed=tuple(datetime.fromisoformat(slot) for slot in missed["slots"]),
        is_all=missed["is_all"],
    )
