"""Build the job for a scheduled time (a "slot"), and read that time back from the job's meta.

A ``Firing`` is the job that a schedule is about to enqueue. The handler sees its scheduled time as
``context.slot``, a ``ScheduledSlot``. That object also carries *facts*: what it knows from its
job besides its public fields, such as the time zone.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any, Final, Protocol, TypedDict
from zoneinfo import ZoneInfo

from ...adapters.pickles import pickled_with
from ...arguments.dict_order import describe_key_order
from ...arguments.payloads import encode
from ...arguments.version_stamps import STAMP_NAME
from ...cron.timetables import get_zone
from ...schema.job_columns import DECLARED, carried_fields
from ...schema.job_meta import (
    KEY_ORDER,
    MISSED,
    RESULT_TOKEN,
    SCHEDULE,
    SLOT,
    TIMEZONE,
    read_meta,
    read_meta_entry,
)
from ...store.schedules import Firing
from ...utils.result_ids import new_token
from ..definition import JobDefinition
from ..privacy.encryption import decrypt_for_keys, encrypted_names
from .declaration import Schedule

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True, kw_only=True)
class Defaults:
    """Fallbacks for options that neither the schedule nor the job declares."""

    queue: str
    max_attempts: int


class _JobFacts(TypedDict, total=False):
    """What a slot knows from its job. A dict, so that pickles name no other class."""

    timezone: str | None
    requested_at: datetime


@pickled_with("_facts")
@dataclass(frozen=True, kw_only=True)
class ScheduledSlot:
    """The scheduled time for which a schedule enqueued a job.

    Attributes:
        schedule: the name of the schedule.
        at: the scheduled time in UTC, or None for a manual run.
        missed: with ``catch_up="collapse"``, the missed times that this job replaces. Only the
            latest ``catch_up_limit`` are listed.
        is_all: whether ``missed`` is complete.
    """

    schedule: str
    at: datetime | None
    missed: tuple[datetime, ...] = ()
    is_all: bool = True

    @cached_property
    def _facts(self) -> _JobFacts:
        # Unlike a field, it is not stored when the slot is a job's argument.
        return {}

    def with_timezone(self, name: str) -> ScheduledSlot:
        """Return a copy that has this time zone, such as for a test."""
        return _with_facts(replace(self), self._facts | {"timezone": get_zone(name).key})

    @property
    def timezone(self) -> ZoneInfo:
        """The time zone that the schedule had when it enqueued the job.

        Raises:
            LookupError: the slot doesn't come from ``context.slot`` or ``with_timezone()``.
        """
        if name := self._facts.get("timezone"):
            return get_zone(name)
        # A guess could silently give the wrong date.
        raise LookupError(
            f"This slot of schedule {self.schedule!r} has no time zone, as when it was built "
            "from its fields, like a job's argument. Pass context.slot.timezone.key along "
            "with it, and call slot.with_timezone() with that name."
        )

    @property
    def local_at(self) -> datetime:
        """The scheduled time in ``timezone``. For a manual run, the time of the request."""
        instant = self.at or self._facts.get("requested_at") or datetime.now(UTC)
        return instant.astimezone(self.timezone)


def _with_facts(slot: ScheduledSlot, facts: _JobFacts) -> ScheduledSlot:
    object.__setattr__(slot, "_facts", facts)
    return slot


class MissedSlots(Protocol):
    """Scheduled times that got no job of their own, and whether the list is complete."""

    @property
    def slots(self) -> tuple[datetime, ...]: ...

    @property
    def is_all(self) -> bool: ...


def build_firing(
    schedule_id: int,
    schedule_name: str,
    slot: datetime | None,
    definition: JobDefinition | None,
    defaults: Defaults,
    *,
    payload: str = "{}",
    tenant_id: int = 0,
    timezone: str | None = None,
    jitter: timedelta = timedelta(0),
    missed: MissedSlots | None = None,
    declared: Iterable[Schedule] = (),
) -> Firing:
    """Return the job to enqueue for a scheduled time.

    ``slot`` is None for a manual run, and ``definition`` is None if the job is not registered in
    this process. ``missed`` lists the other scheduled times that this job replaces. ``declared``
    are the schedules in code, which know the order of their dict keys. A row doesn't.
    """
    may_be_task = definition is None or definition.is_django_task
    meta: dict[str, Any] = {RESULT_TOKEN: new_token()} if may_be_task else {}
    meta[SCHEDULE] = schedule_name
    if slot is not None:
        meta[SLOT] = slot.isoformat()
    if timezone is not None:
        # The job may outlive its schedule, or a change to it.
        meta[TIMEZONE] = timezone
    if missed is not None:
        slots = [missed_slot.isoformat() for missed_slot in missed.slots]
        meta[MISSED] = {"count": len(slots), "is_all": missed.is_all, "slots": slots}
    # The row's jsonb has lost the order of dict keys, so take it from the schedule in the code.
    same_name = [schedule for schedule in declared if schedule.name == schedule_name]
    if same_name and definition and (order := _dict_order_in_code(same_name, definition, payload)):
        meta[KEY_ORDER] = order
    # The queue, priority and similar options of @job override the defaults.
    options: dict[str, Any] = {"priority": 0, **asdict(defaults)}
    if definition:
        for name in carried_fields(DECLARED):
            if (value := getattr(definition, name)) is not None:
                options[name] = value
        # The group key and the unique key are derived from the plaintext.
        payload = decrypt_for_keys(
            payload, definition.key_arguments, job_name=definition.name, tenant_id=tenant_id
        )
    return Firing(
        schedule_id=schedule_id,
        slot_at=slot,
        jitter=jitter,
        group_key=definition.derive_group_key(payload) if definition else None,
        idempotency_key=_idempotency_key(definition, payload),
        meta=encode(meta),
        **options,
    )


def _dict_order_in_code(
    schedules: Iterable[Schedule], definition: JobDefinition, payload: str
) -> str | None:
    """Find the schedule in the code that has this stored payload, and return its key order."""
    stored = json.loads(payload)
    if not isinstance(stored, dict):
        return None
    # The code has neither ciphertext nor a stamp, so take those entries from the row.
    encrypted = {name: stored[name] for name in encrypted_names(stored)}
    stamp = {STAMP_NAME: stored[STAMP_NAME]} if STAMP_NAME in stored else {}
    for schedule in schedules:
        # Tenants may use the same name, and the row may be from another version of the code.
        if (arguments := stamp | json.loads(schedule.payload) | encrypted) == stored:
            return describe_key_order(encode(arguments), has_kwargs=definition.parameters is None)
    return None


def _idempotency_key(definition: JobDefinition | None, payload: str) -> str | None:
    # A scheduled run must not be postponed, so the job of a debounced definition gets no key.
    if definition is None or definition.debounce is not None:
        return None
    return definition.derive_unique_key(payload)


def read_scheduled_slot(meta: str | None, *, created_us: int = 0) -> ScheduledSlot | None:
    """Return the scheduled time in a job's JSON meta, or None if no schedule enqueued it."""
    if meta is None or read_meta_entry(meta, SCHEDULE) is None:
        return None
    values = read_meta(meta)
    missed = values.get(MISSED, {"slots": [], "is_all": True})
    at = values.get(SLOT)
    scheduled = ScheduledSlot(
        schedule=values[SCHEDULE],
        at=None if at is None else datetime.fromisoformat(at),
        missed=tuple(datetime.fromisoformat(slot) for slot in missed["slots"]),
        is_all=missed["is_all"],
    )
    facts = _JobFacts(timezone=values.get(TIMEZONE))
    if at is None:
        facts["requested_at"] = _EPOCH + timedelta(microseconds=created_us)
    return _with_facts(scheduled, facts)
