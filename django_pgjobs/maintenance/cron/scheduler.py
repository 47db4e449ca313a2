"""Cron scheduler: enqueue a job for each due scheduled time ("slot" in the schema).

To *fire* a scheduled time is to enqueue its job, and a ``Firing`` is the job that is about to be
inserted. due.py makes a ``Decision`` for each schedule: which of its times fire, are skipped or
wait. This module applies the decisions, and then *advances* each schedule to its next time.

A scheduled job may be unique. An existing job with its unique key is the key's *holder*, and the
scheduled time is then skipped as a duplicate. But if that job is being cancelled, it is a
*predecessor*: the time fires, and the new job, its *successor*, takes over the key and waits for
it to end, as in any enqueue (``producer/keys/restarts.py``).
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Final

import psycopg
from psycopg.errors import LockNotAvailable, UniqueViolation

from ...cron.policies import Overlap
from ...definitions.declarations import apply_declaration
from ...definitions.registry import Registry
from ...definitions.schedules.declaration import Schedule
from ...definitions.schedules.slots import Defaults, build_firing
from ...exceptions import InvalidSchedule
from ...producer.keys.former_names import job_aliases_json
from ...producer.keys.restarts import failure_dependency, meta_with_predecessor
from ...store.enqueue import find_declaration, wake_workers
from ...store.execute import Executor, JobId
from ...store.gates.dependencies import add_dependencies
from ...store.gates.unblocking import record_changes
from ...store.keys.replacement import wait_for_duplicates
from ...store.keys.restarts import HolderState, read_outgoing, yield_key
from ...store.operations.administer import limit_lock_wait
from ...store.schedules import (
    DueSchedule,
    FiredSlot,
    Firing,
    ScheduleUpdate,
    advance_schedules,
    find_held_slots,
    fire_slots,
    interrupt_backoffs,
    list_unfinished_jobs,
    lock_due_schedules,
    prune_slots,
    skip_slots,
)
from ...store.steps.children import record_needs
from ..service import Report
from .due import Decision, decide, jitter_delay

logger = logging.getLogger("django_pgjobs.maintenance")

_Decisions = Sequence[tuple[DueSchedule, Decision | InvalidSchedule]]

#: These keep a transaction short: each schedule may have a thousand runs to catch up on.
MAX_SCHEDULES: Final = 200
MAX_FIRINGS: Final = 2_000

#: The delay before an invalid schedule is tried again.
_RETRY_INVALID_AFTER: Final = timedelta(minutes=10)


@dataclass(frozen=True, slots=True, kw_only=True)
class Scheduler:
    """Enqueues one job for each scheduled time of each enabled schedule.

    Args:
        registry: provides the queue, priority and attempts of jobs whose code is installed.
        defaults: provides them for all other jobs.
        listen: whether to wake idle workers.
    """

    registry: Registry
    defaults: Defaults
    listen: bool = True
    interval: timedelta = timedelta(seconds=1)
    name: str = "scheduler"

    def run_once(
        self,
        connection: psycopg.Connection[Any],
        *,
        batch_size: int,
        now: datetime | None = None,
    ) -> Report:
        """Fire the due times of up to ``batch_size`` schedules, in one locking transaction.

        The connection must use READ COMMITTED. Only tests pass ``now``.
        """
        limit = min(batch_size, MAX_SCHEDULES)
        with connection.transaction():
            schedules = lock_due_schedules(connection, limit=limit, now=now)
            unfinished = _find_unfinished_jobs(connection, schedules, now)
            decisions = _decide_all(schedules, unfinished)
            fired, has_progressed = self._fire_all_possible(connection, decisions, now)
        has_more = len(schedules) >= limit or len(decisions) < len(schedules)
        return Report(touched=[job.job_id for job in fired], is_full=has_more and has_progressed)

    def _fire_all_possible(
        self, connection: psycopg.Connection[Any], decisions: _Decisions, now: datetime | None
    ) -> tuple[list[FiredSlot], bool]:
        """Apply the decisions. Return the new jobs, and whether any schedule has advanced."""
        if not decisions:
            return [], False
        fired = self._try_to_fire(connection, decisions, now)
        if fired is not None:
            return fired, True
        # A unique key was in use, which rolled back the whole batch. Fire the schedules one by
        # one, with a short lock timeout, so that only those with such a key stay due.
        limit_lock_wait(connection, timeout="1ms")
        results = [self._try_to_fire(connection, [decision], now) for decision in decisions]
        applied = [jobs for jobs in results if jobs is not None]
        return [job for jobs in applied for job in jobs], bool(applied)

    def _try_to_fire(
        self, connection: psycopg.Connection[Any], decisions: _Decisions, now: datetime | None
    ) -> list[FiredSlot] | None:
        """Apply all decisions or none. Return None if a unique key is being enqueued elsewhere.

        Maintenance can't wait to learn whether that transaction commits, so the schedules stay
        due.
        """
        try:
            with connection.transaction():
                return self._fire(connection, decisions, now)
        except (LockNotAvailable, UniqueViolation):
            return None

    def _fire(
        self, connection: psycopg.Connection[Any], decisions: _Decisions, now: datetime | None
    ) -> list[FiredSlot]:
        """Insert the jobs, record the skipped times and advance the schedules. Return the jobs."""
        # Once for the batch, because listing them resolves the path of each job module.
        declared = self.registry.schedules
        firings = [
            firing
            for schedule, decision in decisions
            if isinstance(decision, Decision)
            for firing in self._build_firings(connection, schedule, decision, declared)
        ]
        # Separate the firings that would duplicate a unique job.
        holders, predecessors = _find_holders(connection, firings, self.registry)
        firings, duplicates = _split_off_duplicates(firings, holders)
        _spare_holders(connection, holders)
        # Insert the jobs. Each successor is blocked until its predecessor has ended.
        schedules = {schedule.id: schedule for schedule, _ in decisions}
        for position, firing in enumerate(firings):
            if predecessor_id := predecessors.get(firing.schedule_id):
                schedule = schedules[firing.schedule_id]
                firings[position] = _as_successor(connection, firing, schedule, predecessor_id)
        fired = fire_slots(connection, firings, now=now) if firings else []
        _hold_successors(connection, fired, predecessors)
        # Record the times that get no job, because of a unique key or the overlap policy.
        skipped = _list_skipped_times(decisions, duplicates)
        if skipped:
            skip_slots(connection, skipped, now=now)
        last_jobs = {job.schedule_id: job.job_id for job in fired}
        updates = [
            _build_update(schedule, decision, last_jobs.get(schedule.id), holders.get(schedule.id))
            for schedule, decision in decisions
        ]
        advance_schedules(connection, updates, now=now)
        pending = Counter(job.queue_name for job in fired if job.is_pending)
        # If a job that is backing off has kept a new time from firing, retry that job early.
        if retry_times := _find_jobs_to_retry_early(decisions, holders):
            pending.update(interrupt_backoffs(connection, retry_times, now=now))
        self._wake_workers(connection, pending)
        return fired

    def _wake_workers(self, connection: psycopg.Connection[Any], pending: Counter[str]) -> None:
        """Wake idle workers for the new pending jobs, which are counted by queue."""
        if self.listen:
            for queue, count in pending.items():
                wake_workers(connection, queue=queue, count=count)

    def _build_firings(
        self,
        connection: psycopg.Connection[Any],
        schedule: DueSchedule,
        decision: Decision,
        declared: Sequence[Schedule],
    ) -> list[Firing]:
        """Return the jobs to insert for one schedule's decision."""
        definition = self.registry.find(schedule.job_name)
        firings = []
        for slot in decision.fire:
            # A run that has already waited for the previous job gets no further delay.
            was_queued = slot == schedule.queued_slot_at
            firing = build_firing(
                schedule.id,
                schedule.name,
                slot,
                definition,
                self.defaults,
                payload=schedule.payload,
                tenant_id=schedule.tenant_id,
                timezone=schedule.timezone,
                jitter=timedelta(0) if was_queued else jitter_delay(schedule, slot),
                # Only the first job lists the missed times.
                missed=decision.missed if slot == decision.fire[0] else None,
                declared=declared,
            )
            firings.append(firing)
        if definition or not firings:
            return firings
        # The job's code is not installed here, so use its declaration from the database.
        stored = find_declaration(connection, schedule.job_name)
        return [
            apply_declaration(firing, stored, schedule.payload, schedule.tenant_id)
            for firing in firings
        ]


@dataclass(frozen=True, slots=True, kw_only=True)
class SlotPruner:
    """Deletes the records of past times after the history retention period, if there is one."""

    retention: timedelta | None
    interval: timedelta = timedelta(minutes=10)
    name: str = "slot pruner"

    def run_once(self, connection: psycopg.Connection[Any], *, batch_size: int) -> Report:
        """Delete one batch."""
        if self.retention is None:
            return Report()
        pruned = prune_slots(connection, retention=self.retention, limit=batch_size)
        return Report(touched=pruned, is_full=len(pruned) >= batch_size)


def _find_unfinished_jobs(
    connection: psycopg.Connection[Any], schedules: Sequence[DueSchedule], now: datetime | None
) -> set[JobId]:
    """Return the schedules' latest jobs that are unfinished, unless overlap is allowed."""
    ids = [
        schedule.last_job_id
        for schedule in schedules
        if schedule.last_job_id is not None and schedule.overlap != Overlap.ALLOW
    ]
    return set(list_unfinished_jobs(connection, ids, now=now)) if ids else set()


def _decide_all(
    schedules: Sequence[DueSchedule], unfinished: set[JobId]
) -> list[tuple[DueSchedule, Decision | InvalidSchedule]]:
    """Return a decision for each schedule in order, stopping once enough jobs are to fire."""
    decisions: list[tuple[DueSchedule, Decision | InvalidSchedule]] = []
    firing_count = 0
    for schedule in schedules:
        if firing_count >= MAX_FIRINGS:
            break
        decision = _decide(schedule, unfinished)
        decisions.append((schedule, decision))
        firing_count += len(decision.fire) if isinstance(decision, Decision) else 0
    return decisions


def _decide(schedule: DueSchedule, unfinished: set[JobId]) -> Decision | InvalidSchedule:
    """Return a schedule's decision, or the error if the schedule is invalid."""
    try:
        decision = decide(schedule, is_unfinished=schedule.last_job_id in unfinished)
    except InvalidSchedule as error:
        # One bad row must not stop the others. It is retried later, because the cause may just be
        # time zone data that this process lacks.
        logger.error("The schedule %r cannot be fired: %s", schedule.name, error)
        return error
    if decision.has_dropped_times:
        logger.warning(
            "The schedule %r missed more runs than its catch_up_limit allows. The earliest ones "
            "are skipped.",
            schedule.name,
        )
    return decision


def _list_skipped_times(
    decisions: _Decisions, duplicates: Sequence[Firing]
) -> list[tuple[int, datetime]]:
    """Return the schedule id and the scheduled time of each run that gets no job."""
    skipped = [(firing.schedule_id, firing.slot_at) for firing in duplicates if firing.slot_at]
    for schedule, decision in decisions:
        if isinstance(decision, Decision):
            skipped += [(schedule.id, slot) for slot in decision.skip]
    return skipped


def _find_jobs_to_retry_early(
    decisions: _Decisions, holders: Mapping[int, JobId]
) -> dict[JobId, datetime]:
    """Return each job that holds back a new scheduled time, and when that run was due to start.

    If such a job is backing off after a failure, it gets an extra try at that time. Otherwise a
    long backoff would keep a frequent schedule from running at all.
    """
    retry_times = {}
    for schedule, decision in decisions:
        if not isinstance(decision, Decision) or not decision.handled_until:
            continue
        # If no time fires, the schedule's last job is unfinished, and holds the new time back.
        job_id = schedule.last_job_id
        if decision.fire:
            # The overlap policy has let the time through, but a job may hold its unique key.
            job_id = holders.get(schedule.id)
        if job_id is not None:
            slot = decision.handled_until
            retry_times[job_id] = slot + jitter_delay(schedule, slot)
    return retry_times


def _build_update(
    schedule: DueSchedule,
    decision: Decision | InvalidSchedule,
    job_id: JobId | None,
    holder_id: JobId | None,
) -> ScheduleUpdate:
    """Return the new values for a schedule's row.

    ``job_id`` is the last job that it has just fired, and ``holder_id`` is the job that holds its
    unique key. Either may be None.
    """
    if isinstance(decision, InvalidSchedule):
        return ScheduleUpdate(
            id=schedule.id,
            handled_until=None,
            next_run_at=schedule.now + _RETRY_INVALID_AFTER,
            queued_slot_at=schedule.queued_slot_at,
            missed_slots=schedule.missed_slots,
            problem=str(decision),
        )
    # The missed times that a later job has to list in its meta.
    unreported = decision.find_still_unreported(has_fired=job_id is not None)
    return ScheduleUpdate(
        id=schedule.id,
        handled_until=decision.handled_until,
        next_run_at=decision.next_run_at,
        queued_slot_at=decision.queued_slot,
        job_id=job_id,
        # Don't record the holder with queue_one: a later time would wait for that job, and then
        # repeat its work.
        holder_id=None if schedule.overlap == Overlap.QUEUE_ONE else holder_id,
        missed_slots=unreported.to_json(decision.queued_slot) if unreported else None,
    )


def _find_holders(
    connection: psycopg.Connection[Any], firings: Sequence[Firing], registry: Registry
) -> tuple[dict[int, JobId], dict[int, JobId]]:
    """Return the jobs that hold the firings' unique keys, by schedule id.

    Those that are being cancelled are returned separately, in the second dict.
    """
    if not any(firing.idempotency_key for firing in firings):
        return {}, {}
    conflicts = find_held_slots(connection, firings, job_aliases_json(registry))
    holder_states = read_outgoing(connection, {conflict.job_id for conflict in conflicts})
    holders: dict[int, JobId] = {}
    predecessors: dict[int, JobId] = {}
    for conflict in conflicts:
        schedule_id = firings[conflict.position - 1].schedule_id
        if holder_states.get(conflict.job_id) is HolderState.BEING_CANCELLED:
            predecessors[schedule_id] = conflict.job_id
        else:
            holders[schedule_id] = conflict.job_id
    return holders, predecessors


def _spare_holders(connection: psycopg.Connection[Any], holders: Mapping[int, JobId]) -> None:
    """Record that schedules rely on these jobs in place of their own runs.

    A workflow may have enqueued such a job. Cancelling that workflow then doesn't cancel the job.
    """
    if holders:
        # Each pair is a job and the meta of the duplicate, which a schedule doesn't pass on.
        record_needs(connection, [(job_id, None) for job_id in holders.values()])


def _as_successor(
    connection: Executor, firing: Firing, schedule: DueSchedule, predecessor_id: JobId
) -> Firing:
    """Free a firing's unique key, and return the firing with its predecessor in its meta.

    The predecessor may have just finished.
    """
    wait_for_duplicates(connection, [predecessor_id])
    yield_key(connection, schedule.tenant_id, schedule.job_name, firing.idempotency_key)
    return replace(firing, meta=meta_with_predecessor(firing.meta, predecessor_id))


def _hold_successors(
    connection: Executor, fired: Sequence[FiredSlot], predecessors: Mapping[int, JobId]
) -> None:
    """Block the new jobs of the schedules in ``predecessors`` until those jobs have ended."""
    dependencies = [
        (slot.job_id, failure_dependency(predecessors[slot.schedule_id]))
        for slot in fired
        if slot.schedule_id in predecessors
    ]
    if dependencies:
        added = add_dependencies(connection, dependencies)
        record_changes(connection, {dependency.gate for dependency in added if dependency.gate})


def _split_off_duplicates(
    firings: Sequence[Firing], holders: Mapping[int, JobId]
) -> tuple[list[Firing], list[Firing]]:
    """Return the times to fire, and those that would duplicate a job."""
    schedules_with_holder = set(holders)
    to_fire: list[Firing] = []
    duplicates: list[Firing] = []
    for firing in firings:
        if firing.schedule_id in schedules_with_holder:
            duplicates.append(firing)
        else:
            to_fire.append(firing)
        # Once a unique job fires, it holds the key against the schedule's later times.
        if firing.idempotency_key:
            schedules_with_holder.add(firing.schedule_id)
    return to_fire, duplicates
