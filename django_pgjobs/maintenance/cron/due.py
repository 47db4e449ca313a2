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
from typing import Final

from ...definitions.schedules.dates import ScheduleTimes, read_schedule_times
from ...policies import NEVER, ON_TIME, CatchUp, Overlap
from ...store.schedules import DueSchedule

#: A schedule fires at most once a second, so the last minute has at most 60 scheduled times.
_MAX_ON_TIME: Final = 60


@dataclass(frozen=True, slots=True)
class Missed:
    """A list of missed times, to put in a job's meta or to store for a later job.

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
        queue: the scheduled time that waits for the previous job to finish.
        missed: the missed times to list in the meta of the first job in ``fire``.
        owed: the times that are unreported before any job is enqueued. Unlike ``missed``, this
            includes a missed time that is in ``fire`` or ``queue``.
        is_cut: whether missed times that should each get a job were dropped, because there were
            more than the catch-up limit allows.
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
        """Return the times that remain unreported, given whether a job was in fact enqueued."""
        if self.owed is None or not has_fired:
            return self.owed
        # The new job has reported all but the queued time, so keep that one. If a later time
        # replaces it, it never gets a job, and the next job must list it.
        return Missed((self.queue,), True) if self.queue in self.owed.slots else None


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
    due, unreported, has_dropped_times = _catch_up(schedule, on_time, times)
    fire, skip, queued_time = _without_overlap(schedule, due, is_unfinished)
    return Decision(
        fire=tuple(fire),
        skip=tuple(skip),
        queue=queued_time,
        missed=_times_to_list(unreported, {*fire, queued_time}, schedule.catch_up_limit),
        owed=unreported,
        is_cut=has_dropped_times,
        # Under every policy, the last of these is the latest scheduled time that has passed.
        handled_until=due[-1] if due else None,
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


def _catch_up(
    schedule: DueSchedule, on_time: list[datetime], times: ScheduleTimes
) -> tuple[list[datetime], Missed | None, bool]:
    """Return the times to fire, the unreported ones, and whether any were dropped."""
    limit = schedule.catch_up_limit
    if schedule.catch_up == CatchUp.CATCH_UP:
        newly_missed, is_complete = _missed_times(schedule, times, limit)
        return newly_missed + on_time, None, not is_complete
    if schedule.catch_up == CatchUp.COLLAPSE:
        # If no scheduled time is on time, the latest missed one fires itself, so fetch one more.
        newly_missed, is_complete = _missed_times(schedule, times, limit if on_time else limit + 1)
        stored_unreported = _read_unreported_times(schedule)
        unreported = Missed(
            (*stored_unreported.slots, *newly_missed), stored_unreported.is_all and is_complete
        )
        return on_time or newly_missed[-1:], unreported.cut(limit + 1), False
    # Under the remaining policy, the latest missed time fires, and only if none is on time.
    return on_time or _missed_times(schedule, times, 1)[0], None, False


def _read_unreported_times(schedule: DueSchedule) -> Missed:
    """Return the unreported times in the schedule's row, except those before its last restart."""
    if schedule.missed_slots is None or schedule.active_since is None:
        return Missed((), True)
    stored = json.loads(schedule.missed_slots)
    times = [datetime.fromisoformat(time) for time in stored["slots"]]
    queued = stored["queued"] and datetime.fromisoformat(stored["queued"])
    # Count the queued time only if it is still queued. A scheduler of an older release may have
    # fired it without updating the stored list.
    if queued and queued == schedule.queued_slot_at:
        times.append(queued)
    since_restart = tuple(time for time in times if time > schedule.active_since)
    # If no time is left, any that were dropped from the list came before the restart too.
    return Missed(since_restart, stored["is_all"] or not since_restart)


def _times_to_list(
    unreported: Missed | None, with_own_job: set[datetime | None], limit: int
) -> Missed | None:
    """Return the latest ``limit`` unreported times that don't get a job of their own."""
    if unreported is None:
        return None
    without_job = tuple(time for time in unreported.slots if time not in with_own_job)
    return Missed(without_job, unreported.is_all).cut(limit)


def _missed_times(
    schedule: DueSchedule, times: ScheduleTimes, limit: int
) -> tuple[list[datetime], bool]:
    """Return the latest missed times, and whether that is all of them."""
    until = schedule.now - ON_TIME
    return times.latest(after=schedule.handled_until, until=until, limit=limit)


def _without_overlap(
    schedule: DueSchedule, due: list[datetime], has_unfinished_job: bool
) -> tuple[list[datetime], list[datetime], datetime | None]:
    """Return the times to fire, the times to skip, and the time that has to wait."""
    if schedule.overlap == Overlap.ALLOW:
        return due, [], None
    if schedule.queued_slot_at is not None and schedule.overlap == Overlap.QUEUE_ONE:
        due = [schedule.queued_slot_at, *due]
    fire = [] if has_unfinished_job else due[:1]
    rest = due[len(fire) :]
    if schedule.overlap == Overlap.SKIP or not rest:
        return fire, rest, None
    return fire, rest[:-1], rest[-1]
