"""Statements of the cron scheduler. Their names call a scheduled time a "slot".

To *fire* a scheduled time is to enqueue its job, which a ``Firing`` describes. A time is *held* if
an unfinished job already has the unique key that its job would get. A time is *queued* if it waits
for the schedule's previous job to finish.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from ..schema.job_columns import FIRED, carried_fields
from .execute import Executor, JobId, execute, fetch_rows, fetch_values
from .gates.admission import assign_positions
from .job_rows import Firing as Firing  # noqa: PLC0414
from .keys.unique_keys import release_keys


@dataclass(frozen=True, slots=True)
class DueSchedule:
    """A locked schedule with a due time, or with a queued time whose previous job has finished.

    Attributes:
        handled_until: scheduled times at or before this time never fire.
        queued_slot_at: the scheduled time that is waiting for the previous job to finish.
        now: the server's clock.
        missed_slots: JSON text with the missed times that haven't been passed to a job yet.
        active_since: when it was created, resumed or given other times.
    """

    id: int
    name: str
    job_name: str
    payload: str = field(repr=False)
    cron_expression: str
    timezone: str
    catch_up: str
    catch_up_limit: int
    overlap: str
    jitter: timedelta
    handled_until: datetime
    queued_slot_at: datetime | None
    last_job_id: JobId | None
    now: datetime
    tenant_id: int = 0
    start_at: datetime | None = None
    end_at: datetime | None = None
    missed_slots: str | None = None
    active_since: datetime | None = None


@dataclass(frozen=True, slots=True)
class HeldSlot:
    """The unfinished job that holds the key of the firing at the 1-based ``position``."""

    position: int
    job_id: JobId


@dataclass(frozen=True, slots=True)
class FiredSlot:
    """A job that was enqueued for a scheduled time."""

    schedule_id: int
    job_id: JobId
    queue_name: str
    is_pending: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleUpdate:
    """The new state of a schedule whose due times have been handled.

    Attributes:
        handled_until: the last scheduled time that was handled. None keeps the current value.
        next_run_at: when the schedule is due again.
        queued_slot_at: the scheduled time that waits for the previous job, if any.
        job_id: the last job that was enqueued. None keeps the current value.
        holder_id: the duplicate because of which a time was skipped, for the health check.
        missed_slots: JSON text with the missed times that haven't been passed to a job yet.
        problem: why the schedule can't fire, or empty.
    """

    id: int
    handled_until: datetime | None
    next_run_at: datetime
    queued_slot_at: datetime | None = None
    job_id: JobId | None = None
    holder_id: JobId | None = None
    missed_slots: str | None = None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class LateSchedule:
    """A schedule that has not fired in time, or cannot be fired.

    Attributes:
        id: the schedule's id.
        name: the schedule's name.
        tenant_id: its tenant; 0 for none.
        due_at: when it should have fired.
        late_by: how overdue it is; zero if it only has a problem.
        problem: why it cannot be fired; empty if it can.
    """

    id: int
    name: str
    tenant_id: int
    due_at: datetime
    late_by: timedelta
    problem: str


@dataclass(frozen=True, slots=True)
class UnplannedSchedule:
    """A new or edited schedule whose next time the scheduler has yet to work out.

    Attributes:
        handled_until: scheduled times at or before this time never fire.
        now: the server's clock.
    """

    id: int
    cron_expression: str
    timezone: str
    handled_until: datetime
    now: datetime
    start_at: datetime | None = None
    end_at: datetime | None = None


def lock_due_schedules(
    connection: Executor, *, limit: int, now: datetime | None = None
) -> list[DueSchedule]:
    """Lock and return the schedules that are due."""
    params = {"limit": limit, "now": now}
    return fetch_rows(connection, "schedules/lock_due_schedules", params, DueSchedule)


def list_unfinished_jobs(
    connection: Executor, ids: Sequence[JobId], *, now: datetime | None = None
) -> list[JobId]:
    """Return the jobs that have not finished."""
    return fetch_values(
        connection, "schedules/list_unfinished_jobs", {"ids": list(ids), "now": now}
    )


def find_held_slots(
    connection: Executor, firings: Sequence[Firing], aliases: str
) -> list[HeldSlot]:
    """Return the firings whose unique key an unfinished job holds.

    ``aliases`` is JSON text with the former names of jobs, under which a key may be held too.
    """
    params = _key_params(firings) | {"aliases": aliases}
    return fetch_rows(connection, "schedules/find_held_slots", params, HeldSlot)


def find_expired_slots(connection: Executor, firings: Sequence[Firing]) -> list[JobId]:
    """Return the expired jobs with these keys."""
    return fetch_values(connection, "schedules/find_expired_slots", _key_params(firings))


def _key_params(firings: Sequence[Firing]) -> dict[str, Any]:
    return {
        "schedule_ids": [firing.schedule_id for firing in firings],
        "idempotency_keys": [firing.idempotency_key for firing in firings],
    }


def fire_slots(
    connection: Executor, firings: Sequence[Firing], *, now: datetime | None = None
) -> list[FiredSlot]:
    """Enqueue a job for each time that has not fired yet, and return those jobs."""
    params: dict[str, Any] = {
        "schedule_ids": [firing.schedule_id for firing in firings],
        "slots": [firing.slot_at for firing in firings],
        "jitters": [firing.jitter for firing in firings],
        "now": now,
    }
    # Add each field of a ``Firing`` that is copied into the job's row unchanged.
    for name in carried_fields(FIRED):
        params[f"{name}_array"] = [getattr(firing, name) for firing in firings]
    has_keys = any(params["idempotency_key_array"])
    # Free the keys of expired jobs first, so that they don't keep the new jobs from being
    # inserted.
    if has_keys and (expired := find_expired_slots(connection, firings)):
        release_keys(connection, expired)
    fired = fetch_rows(connection, "schedules/fire_slots", params, FiredSlot)
    if any(params["group_key_array"]):
        # Put the new jobs at the end of their groups.
        assign_positions(connection, sorted(slot.job_id for slot in fired))
    return fired


def skip_slots(
    connection: Executor, slots: Sequence[tuple[int, datetime]], *, now: datetime | None = None
) -> None:
    """Record (schedule id, time) pairs as skipped."""
    params = {
        "schedule_ids": [schedule_id for schedule_id, _ in slots],
        "slots": [slot for _, slot in slots],
        "now": now,
    }
    execute(connection, "schedules/skip_slots", params)


def interrupt_backoffs(
    connection: Executor, due_ats: Mapping[JobId, datetime], *, now: datetime | None = None
) -> list[str]:
    """Give an extra, early try to jobs whose default backoff keeps their schedules from firing.

    For example, an hourly schedule's run has failed, and backs off past the next hour, while runs
    must not overlap. It is tried at that hour, and resumes its backoff if it fails again.

    ``due_ats`` has the time of each job's try. Return the queues of those that are now pending.
    """
    params = {"ids": list(due_ats), "due_ats": list(due_ats.values()), "now": now}
    return fetch_values(connection, "schedules/interrupt_backoffs", params)


def advance_schedules(
    connection: Executor, advances: Sequence[ScheduleUpdate], *, now: datetime | None = None
) -> None:
    """Advance schedules to their next scheduled times."""
    params = {
        "ids": [advance.id for advance in advances],
        "handled_until": [advance.handled_until for advance in advances],
        "next_run_at": [advance.next_run_at for advance in advances],
        "queued_slot_at": [advance.queued_slot_at for advance in advances],
        "job_ids": [advance.job_id for advance in advances],
        "holder_ids": [advance.holder_id for advance in advances],
        "missed_slots": [advance.missed_slots for advance in advances],
        "problems": [advance.problem for advance in advances],
        "now": now,
    }
    execute(connection, "schedules/advance_schedules", params)


def may_set_key_order(connection: Executor) -> bool:
    """Return whether that column has been migrated, and granted to this database role."""
    return any(fetch_values(connection, "schedules/may_set_key_order", {}))


def set_key_order(connection: Executor, schedule_id: int, key_order: str | None) -> None:
    """Store the order of the dict keys in a schedule's payload."""
    execute(connection, "schedules/set_key_order", {"id": schedule_id, "key_order": key_order})


def set_tenant_key(connection: Executor, *, name: str, tenant_id: int, key: str) -> None:
    """Store the key of a schedule's tenant."""
    params = {"name": name, "tenant_id": tenant_id, "key": key}
    execute(connection, "schedules/set_tenant_key", params)


def erase_tenant_keys(connection: Executor, keys: list[str], tenants: list[int] | None) -> None:
    """Remove some stored keys from the schedules of these tenants, or of all."""
    execute(connection, "schedules/erase_tenant_keys", {"keys": keys, "tenants": tenants})


def prune_slots(
    connection: Executor, *, retention: timedelta, limit: int, now: datetime | None = None
) -> list[datetime]:
    """Delete the records of old scheduled times."""
    params = {"retention": retention, "limit": limit, "now": now}
    return fetch_values(connection, "schedules/prune_slots", params)


def list_late_schedules(
    connection: Executor, *, late_after: timedelta, limit: int, now: datetime | None = None
) -> list[LateSchedule]:
    """Return schedules that have not fired in time."""
    params = {"late_after": late_after, "limit": limit, "now": now}
    return fetch_rows(connection, "observe/list_late_schedules", params, LateSchedule)


def list_unplanned_schedules(connection: Executor, ids: Sequence[int]) -> list[UnplannedSchedule]:
    """Return those of the given schedules that have no next time yet."""
    params = {"ids": list(ids)}
    return fetch_rows(connection, "schedules/list_unplanned_schedules", params, UnplannedSchedule)
