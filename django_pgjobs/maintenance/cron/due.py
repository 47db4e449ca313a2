"""Catch-up and overlap: pure functions that decide which scheduled times fire (get a job).

A scheduled time is *on time* for a minute, and *missed* after that. Two policies of the schedule
are applied in turn:

- ``catch_up`` decides what happens to missed times. Each gets a job, or only the latest does, or
  (with ``collapse``) one job runs and its meta lists the others.
- ``overlap`` decides what happens while the previous job is unfinished. A time fires anyway, or is
  skipped, or is *queued*: it waits for that job. Only one time can be queued.

With ``collapse``, a missed time is *unreported* until it has its own job or a job's meta lists it.
If no job fires now, the unreported times are stored in the schedule's row, for the next job.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from hashlib import blake2b
from typing import Final, NamedTuple

from ...cron.dates import ScheduleTimes, read_schedule_times
from ...cron.policies import NEVER, ON_TIME, CatchUp, Overlap
from ...store.schedules import DueSchedule

#: A schedule fires at most once a second, so the last minute has at most 60 scheduled times.
_MAX_ON_TIME: Final = 60


@dataclass(frozen=True, slots=True)
class MissedTimes:
    """A list of missed times, to put in a job's meta or to store for a later job.

    Attributes:
        slots: the scheduled times in order; only the latest if there are too many.
        is_all: whether ``slots`` is complete.
    """

    slots: tuple[datetime, ...]
    is_all: bool

    def keep_latest(self, limit: int) -> MissedTimes | None:
        """Return the latest ``limit`` times, or None if there are none."""
        is_all = self.is_all and len(self.slots) <= limit
        return MissedTimes(self.slots[-limit:], is_all) if self.slots else None

    def to_json(self, queued: datetime | None) -> str:
        """Return the JSON for the schedule's row, which keeps the ``queued`` time separately."""
        slots = [slot.isoformat() for slot in self.slots if slot != queued]
        queued_slot = queued.isoformat() if queued and queued in self.slots else None
        return json.dumps({"slots": slots, "is_all": self.is_all, "queued": queued_slot})


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """What to do with the due times of a schedule.

    Attributes:
        fire: the scheduled times to enqueue a job for, in order.
        skip: the scheduled times that are skipped because a job is still unfinished.
        queued_slot: the scheduled time that waits for the previous job to finish.
        missed: the missed times to list in the meta of the first job in ``fire``.
        unreported: the times that are unreported before any job is enqueued. Unlike ``missed``,
            this includes a missed time that is in ``fire`` or ``queued_slot``.
        has_dropped_times: whether missed times that should each get a job were dropped, because
            there were more than the catch-up limit allows.
        handled_until: the last scheduled time that was handled; None if none was due.
        next_run_at: the next scheduled time; NEVER if the schedule has ended.
    """

    fire: tuple[datetime, ...] = ()
    skip: tuple[datetime, ...] = ()
    queued_slot: datetime | None = None
    missed: MissedTimes | None = None
    unreported: MissedTimes | None = None
    has_dropped_times: bool = False
    handled_until: datetime | None
    next_run_at: datetime

    def find_still_unreported(self, *, has_fired: bool) -> MissedTimes | None:
        """Return the times that remain unreported, given whether a job was in fact enqueued."""
        if self.unreported is None or not has_fired:
            return self.unreported
        # The new job has reported all but the queued time, so keep that one. If a later time
        # replaces it, it never gets a job, and the next job must list it.
        if self.queued_slot in self.unreported.slots:
            return MissedTimes((self.queued_slot,), is_all=True)
        return None


class _CaughtUp(NamedTuple):
    """The result of the ``catch_up`` policy. ``due`` has the times that should get a job."""

    due: list[datetime]
    unreported: MissedTimes | None = None
    has_dropped_times: bool = False


class _Overlapped(NamedTuple):
    """The result of the ``overlap`` policy. See the attributes of ``Decision``."""

    fire: list[datetime]
    skip: list[datetime]
    queued_slot: datetime | None = None


def decide(schedule: DueSchedule, *, is_unfinished: bool) -> Decision:
    """Decide what to do with a schedule's due times, given whether its last job is unfinished.

    Times are computed from the last one that was handled, so it does not matter when the schedule
    was last checked, or what its ``next_run_at`` was.

    Raises:
        InvalidSchedule: the cron expression or the time zone is invalid.
    """
    times = read_schedule_times(
        schedule.cron_expression, schedule.timezone, schedule.start_at, schedule.end_at
    )
    next_time = times.next(max(schedule.handled_until, schedule.now))
    on_time, _ = times.latest(
        after=max(schedule.handled_until, schedule.now - ON_TIME),
        until=schedule.now,
        limit=_MAX_ON_TIME,
    )
    caught_up = _apply_catch_up(schedule, on_time, times)
    overlapped = _apply_overlap(schedule, caught_up.due, has_unfinished_job=is_unfinished)
    with_own_job = {*overlapped.fire, overlapped.queued_slot}
    return Decision(
        fire=tuple(overlapped.fire),
        skip=tuple(overlapped.skip),
        queued_slot=overlapped.queued_slot,
        missed=_times_to_list(caught_up.unreported, with_own_job, schedule.catch_up_limit),
        unreported=caught_up.unreported,
        has_dropped_times=caught_up.has_dropped_times,
        # Under every policy, the last of these is the latest scheduled time that has passed.
        handled_until=caught_up.due[-1] if caught_up.due else None,
        next_run_at=next_time.at if next_time else NEVER,
    )


def jitter_delay(schedule: DueSchedule, slot: datetime) -> timedelta:
    """Return the delay of the job for a scheduled time.

    It is less than the schedule's jitter, spread evenly over schedules and times, and always the
    same for the same scheduled time.
    """
    if not schedule.jitter:
        return timedelta(0)
    text = f"{schedule.id} {slot.timestamp()}".encode()
    part = int.from_bytes(blake2b(text, digest_size=8).digest()) / 2**64
    return schedule.jitter * part


def _apply_catch_up(
    schedule: DueSchedule, on_time: list[datetime], times: ScheduleTimes
) -> _CaughtUp:
    """Decide which of the missed times get a job, besides those that are ``on_time``."""
    limit = schedule.catch_up_limit
    if schedule.catch_up == CatchUp.CATCH_UP:
        newly_missed, is_complete = _missed_times(schedule, times, limit)
        return _CaughtUp(due=newly_missed + on_time, has_dropped_times=not is_complete)
    if schedule.catch_up == CatchUp.COLLAPSE:
        # If no scheduled time is on time, the latest missed one fires itself, so fetch one more.
        newly_missed, is_complete = _missed_times(schedule, times, limit if on_time else limit + 1)
        stored = _read_unreported_times(schedule)
        unreported = MissedTimes(
            (*stored.slots, *newly_missed), is_all=stored.is_all and is_complete
        )
        due = on_time or newly_missed[-1:]
        return _CaughtUp(due=due, unreported=unreported.keep_latest(limit + 1))
    # Under the remaining policy, the latest missed time fires, and only if none is on time.
    if on_time:
        return _CaughtUp(due=on_time)
    latest_missed, _ = _missed_times(schedule, times, limit=1)
    return _CaughtUp(due=latest_missed)


def _read_unreported_times(schedule: DueSchedule) -> MissedTimes:
    """Return the unreported times in the schedule's row, except those before its last restart."""
    if schedule.missed_slots is None or schedule.active_since is None:
        return MissedTimes((), is_all=True)
    stored = json.loads(schedule.missed_slots)
    times = [datetime.fromisoformat(time) for time in stored["slots"]]
    queued = stored["queued"] and datetime.fromisoformat(stored["queued"])
    # Count the queued time only if it is still queued. A pause, for one, clears it without
    # updating the stored list.
    if queued and queued == schedule.queued_slot_at:
        times.append(queued)
    since_restart = tuple(time for time in times if time > schedule.active_since)
    # If no time is left, any that were dropped from the list came before the restart too.
    return MissedTimes(since_restart, is_all=stored["is_all"] or not since_restart)


def _times_to_list(
    unreported: MissedTimes | None, with_own_job: set[datetime | None], limit: int
) -> MissedTimes | None:
    """Return the latest ``limit`` unreported times that don't get a job of their own."""
    if unreported is None:
        return None
    without_job = tuple(time for time in unreported.slots if time not in with_own_job)
    return MissedTimes(without_job, unreported.is_all).keep_latest(limit)


def _missed_times(
    schedule: DueSchedule, times: ScheduleTimes, limit: int
) -> tuple[list[datetime], bool]:
    """Return the latest missed times, and whether that is all of them."""
    until = schedule.now - ON_TIME
    return times.latest(after=schedule.handled_until, until=until, limit=limit)


def _apply_overlap(
    schedule: DueSchedule, due: list[datetime], *, has_unfinished_job: bool
) -> _Overlapped:
    """Decide which of the ``due`` times fire, which are skipped, and which one has to wait."""
    if schedule.overlap == Overlap.ALLOW:
        return _Overlapped(fire=due, skip=[])
    if schedule.queued_slot_at is not None and schedule.overlap == Overlap.QUEUE_ONE:
        due = [schedule.queued_slot_at, *due]
    # Only the first time can fire, because the others would overlap with its job.
    fire = [] if has_unfinished_job else due[:1]
    rest = due[len(fire) :]
    if schedule.overlap == Overlap.SKIP or not rest:
        return _Overlapped(fire=fire, skip=rest)
    return _Overlapped(fire=fire, skip=rest[:-1], queued_slot=rest[-1])
