"""Catch-up and overlap: pure functions that decide which scheduled times fire.

A *slot* is a scheduled time, and to *fire* it is to enqueue its job. It is *on time* for a minute,
and *missed* after that. Two policies of the schedule are applied in turn:

- ``catch_up`` decides what happens to missed times. Either each gets a job, or only the latest
  does, or they are *collapsed*: one job runs, and its meta lists the others.
- ``overlap`` decides what happens while the previous job is unfinished. A time fires anyway, or is
  skipped, or is *queued*: it waits for that job. Only one time can be queued.

Collapsed times are *owed* until a job has listed them. If no job fires now, they are stored in the
schedule's row for the next one.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime, timedelta
from hashlib import blake2b
from typing import Final

from ...definitions.schedules.dates import ScheduleTimes, read_schedule_times
from ...policies import NEVER, ON_TIME, CatchUp, Overlap
from ...store.schedules import DueSchedule

#: How many scheduled times can be on time at once, at one scheduled time per second.
_MAX_ON_TIME: Final = 60


@dataclass(frozen=True, slots=True)
class Missed:
    """Missed times that were collapsed into one job, which lists them in its meta.

    Attributes:
        slots: the scheduled times in order; only the latest if there are too many.
        is_all: whether ``slots`` is complete.
    """

    slots: tuple[datetime, ...]
    is_all: bool

    def cut(self, limit: int) -> Missed | None:
        """Return the latest ``limit`` times, or None if there are none."""
        is_all = self.is_all and len(self.slots) <= limit
        return Missed(self.slots[-limit:], is_all) if self.slots else None

    def to_json(self, queued: datetime | None) -> str:
        """Return the JSON that a schedule stores. ``queued`` is the time that waits for a job."""
        slots = [slot.isoformat() for slot in self.slots if slot != queued]
        queued_slot = queued.isoformat() if queued and queued in self.slots else None
        return json.dumps({"slots": slots, "is_all": self.is_all, "queued": queued_slot})


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """What to do with the due times of a schedule.

    Attributes:
        fire: the scheduled times to enqueue a job for, in order.
        skip: the scheduled times that are skipped because a job is still unfinished.
        queue: the scheduled time that waits for the previous job to finish.
        missed: the scheduled times that are collapsed into the first job.
        owed: all missed times that no job has reported yet, including one that fires or waits.
        is_cut: whether more scheduled times were missed than the catch-up limit allows.
        handled_until: the last scheduled time that was handled; None if none was due.
        next_run_at: the next scheduled time; NEVER if the schedule has ended.
    """

    fire: tuple[datetime, ...] = ()
    skip: tuple[datetime, ...] = ()
    queue: datetime | None = None
    missed: Missed | None = None
    owed: Missed | None = None
    is_cut: bool = False
    handled_until: datetime | None
    next_run_at: datetime

    def still_owed(self, *, has_fired: bool) -> Missed | None:
        """Return the missed times to keep for a later job."""
        if self.owed is None or not has_fired:
            return self.owed
        # A job has listed the missed times, except for the queued one. Keep that, because a later
        # time may replace it before it gets its own job.
        return Missed((self.queue,), True) if self.queue in self.owed.slots else None


def decide(schedule: DueSchedule, *, is_unfinished: bool) -> Decision:
    """Decide what to do with a schedule's due times, given whether its last job is unfinished.

    Times are computed from the last one that was handled, so it does not matter when the schedule
    was last checked, or which scheduled time was expected next at that time.

    Raises:
        InvalidSchedule: the cron expression or the time zone is invalid.
    """
    times = read_schedule_times(
        schedule.cron_expression, schedule.timezone, schedule.start_at, schedule.end_at
    )
    following = times.next(max(schedule.handled_until, schedule.now))
    on_time, _ = times.latest(
        after=max(schedule.handled_until, schedule.now - ON_TIME),
        until=schedule.now,
        limit=_MAX_ON_TIME,
    )
    due, owed, is_cut = _catch_up(schedule, on_time, times)
    fire, skip, queue = _without_overlap(schedule, due, is_unfinished)
    return Decision(
        fire=tuple(fire),
        skip=tuple(skip),
        queue=queue,
        missed=_collapsed(owed, {*fire, queue}, schedule.catch_up_limit),
        owed=owed,
        is_cut=is_cut,
        # Under every policy, the last of these is the latest scheduled time that has passed.
        handled_until=due[-1] if due else None,
        next_run_at=following.at if following else NEVER,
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


def _catch_up(
    schedule: DueSchedule, on_time: list[datetime], times: ScheduleTimes
) -> tuple[list[datetime], Missed | None, bool]:
    """Return the times to fire, the missed ones to collapse, and whether any were dropped."""
    limit = schedule.catch_up_limit
    if schedule.catch_up == CatchUp.CATCH_UP:
        late, is_all = _missed_times(schedule, times, limit)
        return late + on_time, None, not is_all
    if schedule.catch_up == CatchUp.COLLAPSE:
        # If no scheduled time is on time, the latest missed one fires itself, so fetch one more.
        late, is_all = _missed_times(schedule, times, limit if on_time else limit + 1)
        kept = _read_kept_times(schedule)
        owed = Missed((*kept.slots, *late), kept.is_all and is_all)
        return on_time or late[-1:], owed.cut(limit + 1), False
    return on_time or _missed_times(schedule, times, 1)[0], None, False


def _read_kept_times(schedule: DueSchedule) -> Missed:
    """Return the missed times that earlier decisions kept, unless the schedule has restarted."""
    if schedule.missed_slots is None or schedule.active_since is None:
        return Missed((), True)
    stored = json.loads(schedule.missed_slots)
    slots = [datetime.fromisoformat(slot) for slot in stored["slots"]]
    queued = stored["queued"] and datetime.fromisoformat(stored["queued"])
    # Count the queued time only if it is still queued. A scheduler of an older release may have
    # fired it without updating the stored list.
    if queued and queued == schedule.queued_slot_at:
        slots.append(queued)
    current = tuple(slot for slot in slots if slot > schedule.active_since)
    return Missed(current, stored["is_all"] or not current)


def _collapsed(owed: Missed | None, with_job: set[datetime | None], limit: int) -> Missed | None:
    """Return the latest ``limit`` owed times, except those in ``with_job``, which get a job."""
    if owed is None:
        return None
    return Missed(tuple(slot for slot in owed.slots if slot not in with_job), owed.is_all).cut(
        limit
    )


def _missed_times(
    schedule: DueSchedule, times: ScheduleTimes, limit: int
) -> tuple[list[datetime], bool]:
    """Return the latest missed times, and whether that is all of them."""
    until = schedule.now - ON_TIME
    return times.latest(after=schedule.handled_until, until=until, limit=limit)


def _without_overlap(
    schedule: DueSchedule, due: list[datetime], is_unfinished: bool
) -> tuple[list[datetime], list[datetime], datetime | None]:
    """Return the times to fire, the times to skip, and the time that has to wait."""
    if schedule.overlap == Overlap.ALLOW:
        return due, [], None
    if schedule.queued_slot_at is not None and schedule.overlap == Overlap.QUEUE_ONE:
        due = [schedule.queued_slot_at, *due]
    fire = [] if is_unfinished else due[:1]
    rest = due[len(fire) :]
    if schedule.overlap == Overlap.SKIP or not rest:
        return fire, rest, None
    return fire, rest[:-1], rest[-1]
