"""Build the job for a scheduled time (a "slot"), and read that time back from the job's meta."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Final, Protocol
from zoneinfo import ZoneInfo

from ...adapters.pickles import unpickled_with_defaults
from ...schema.job_columns import DECLARED, fields_of
from ...store.schedules import Firing
from ..arguments.dict_order import KEY_ORDER, order_of
from ..arguments.encryption import encrypted_names
from ..arguments.old_workers import guard_payload
from ..arguments.payloads import encode
from ..definition import JobDefinition
from .declaration import Schedule
from .stored_zones import read_stored_zone
from .timetables import zone_of

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True, kw_only=True)
class Defaults:
    """Fallbacks for options that neither the schedule nor the job declares."""

    queue: str
    max_attempts: int


@unpickled_with_defaults
@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledSlot:
    """The scheduled time for which a schedule enqueued a job.

    Attributes:
        schedule: the name of the schedule.
        at: the scheduled time in UTC, or None for a manual run.
        missed: with ``catch_up="collapse"``, the missed times that this job replaces. Only the
            latest ``catch_up_limit`` are listed.
        is_all: whether ``missed`` is complete.
        timezone_name: the name of the time zone that was stored with the job, if any. Pass it
            when you build a slot in a test. In a handler, use ``timezone``.
    """

    schedule: str
    at: datetime | None
    missed: tuple[datetime, ...] = ()
    is_all: bool = True
    timezone_name: str | None = field(default=None, compare=False)
    _requested_at: datetime | None = field(default=None, compare=False, repr=False)
    _tenant_id: int = field(default=0, compare=False, repr=False)
    _shard: str | None = field(default=None, compare=False, repr=False)

    @property
    def timezone(self) -> ZoneInfo:
        """The time zone that the schedule had when it enqueued the job.

        If a release before 0.11 enqueued the job, each access queries the schedule's current zone.

        Raises:
            LookupError: the schedule of such a job has been deleted.
        """
        name = self.timezone_name or read_stored_zone(self.schedule, self._tenant_id, self._shard)
        return zone_of(name)

    @property
    def local_at(self) -> datetime:
        """The scheduled time in ``timezone``. For a manual run, the time of the request."""
        instant = self.at or self._requested_at or datetime.now(UTC)
        return instant.astimezone(self.timezone)


class MissedSlots(Protocol):
    """Scheduled times that got no job of their own, and whether the list is complete."""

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
    timezone: str | None = None,
    jitter: timedelta = timedelta(0),
    missed: MissedSlots | None = None,
    declared: Iterable[Schedule] = (),
) -> Firing:
    """Return the job to enqueue for a scheduled time.

    ``slot`` is None for a manual run, and ``definition`` is None if the job is not registered in
    this process. ``missed`` lists the other scheduled times that this job replaces. ``declared``
    are the schedules in code, which know the order of their arguments' keys. A row doesn't.
    """
    meta: dict[str, Any] = {"schedule": schedule_name}
    if slot is not None:
        meta["slot"] = slot.isoformat()
    if timezone is not None:
        # The job may outlive its schedule, or a change to it.
        meta["timezone"] = timezone
    if missed is not None:
        slots = [missed_slot.isoformat() for missed_slot in missed.slots]
        meta["missed"] = {"count": len(slots), "is_all": missed.is_all, "slots": slots}
    own = [schedule for schedule in declared if schedule.name == schedule_name]
    if own and definition and (order := _declared_order(own, definition, payload)):
        meta[KEY_ORDER] = order
    options: dict[str, Any] = {"priority": 0, **asdict(defaults)}
    for name in fields_of(DECLARED) if definition else ():
        if (value := getattr(definition, name)) is not None:
            options[name] = value
    return Firing(
        schedule_id=schedule_id,
        slot_at=slot,
        jitter=jitter,
        group_key=definition.group_of(payload) if definition else None,
        idempotency_key=_key_of(definition, payload),
        meta=encode(meta),
        **options,
    )


def _declared_order(
    schedules: Iterable[Schedule], definition: JobDefinition, payload: str
) -> str | None:
    """Return the order of the stored payload's keys in the schedule that declares it."""
    stored = json.loads(payload)
    if not isinstance(stored, dict):
        return None
    encrypted = {name: stored[name] for name in encrypted_names(stored)}
    for schedule in schedules:
        declared = guard_payload(schedule.payload, schedule.payload)
        # Tenants may use the same name, and the row may be from another version of the code.
        if (arguments := json.loads(declared) | encrypted) == stored:
            return order_of(encode(arguments), has_kwargs=definition.parameters is None)
    return None


def _key_of(definition: JobDefinition | None, payload: str) -> str | None:
    # A scheduled run must not be postponed, so the job of a debounced definition gets no key.
    if definition is None or definition.debounce is not None:
        return None
    return definition.unique_key_of(payload)


def slot_of(
    meta: str | None, *, tenant_id: int = 0, shard: str | None = None, created_us: int = 0
) -> ScheduledSlot | None:
    """Return the scheduled time in a job's JSON meta, or None if no schedule enqueued it."""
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
        timezone_name=values.get("timezone"),
        _requested_at=_EPOCH + timedelta(microseconds=created_us) if at is None else None,
        _tenant_id=tenant_id,
        _shard=shard,
    )
