"""Ticks of schedules: each fires at most once."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.monitoring.database.plans import nodes
from django_pgjobs.states import JobStatus
from django_pgjobs.store import schedules
from django_pgjobs.store.monitoring.explain import explain
from django_pgjobs.store.monitoring.lists import list_runs
from django_pgjobs.store.schedules import (
    ScheduleUpdate,
    advance_schedules,
    fire_slots,
    list_late_schedules,
    list_unfinished_jobs,
    lock_due_schedules,
    prune_slots,
    skip_slots,
)
from tests import factories
from tests.fixtures.database import wait_until_blocked
from tests.invariants import check_invariants
from tests.store import calls
from tests.store.access import database_access
from tests.store.calls import claim_jobs, complete, firing
from tests.store.rows import PAST, select

__all__ = ["database_access"]

MINUTE = timedelta(minutes=1)


def due(connection, **values):
    return [row.id for row in lock_due_schedules(connection, **{"limit": 10, **values})]


class TestLockDueSchedules:
    """Which schedules to fire."""

    def test_a_new_and_a_due_schedule_are_found_with_their_columns(self):
        now = factories.server_now()
        new = factories.CronScheduleFactory(active_since=now - 9 * MINUTE)
        late = factories.CronScheduleFactory(
            timezone="Europe/Berlin",
            catch_up="collapse",
            catch_up_limit=5,
            overlap="queue_one",
            jitter=MINUTE,
            active_since=now - 9 * MINUTE,
            last_slot_at=now - 2 * MINUTE,
            next_run_at=now - MINUTE,
            queued_slot_at=now - 3 * MINUTE,
            last_job_id=8,
        )

        rows = {row.id: row for row in lock_due_schedules(connection, limit=10)}

        assert set(rows) == {new.id, late.id}
        assert rows[new.id].handled_until == now - 9 * MINUTE
        row = rows[late.id]
        assert (row.name, row.job_name, row.cron_expression) == (
            late.name,
            "tests.noop",
            "* * * * *",
        )
        assert (row.timezone, row.catch_up, row.catch_up_limit) == ("Europe/Berlin", "collapse", 5)
        assert (row.overlap, row.jitter, row.last_job_id) == ("queue_one", MINUTE, 8)
        assert (row.handled_until, row.queued_slot_at) == (now - 2 * MINUTE, now - 3 * MINUTE)
        assert now <= row.now <= factories.server_now()

    def test_one_that_is_not_due_or_paused_or_removed_is_not(self):
        now = factories.server_now()
        factories.CronScheduleFactory(next_run_at=now + MINUTE)
        factories.CronScheduleFactory(enabled=False)
        factories.CronScheduleFactory(removed_at=now)

        assert due(connection) == []
        assert len(due(connection, now=now + 2 * MINUTE)) == 1

    def test_a_queued_tick_is_found_when_the_job_has_finished(self):
        now = factories.server_now()
        job = factories.pending_job()
        schedule = factories.CronScheduleFactory(
            next_run_at=now + MINUTE, queued_slot_at=now, last_job_id=job.id
        )

        assert due(connection) == []
        job.delete()
        assert due(connection) == [schedule.id]

    def test_the_limit_returns_the_earliest_due_schedules(self):
        now = factories.server_now()
        for minutes in (1, 3, 2):
            factories.CronScheduleFactory(name=str(minutes), next_run_at=now - minutes * MINUTE)

        found = lock_due_schedules(connection, limit=2)

        assert [row.name for row in found] == ["3", "2"]

    def test_thousands_of_schedules_that_are_not_due_are_not_read(self, connect):
        raw = connect()
        raw.execute(
            "INSERT INTO cron_schedules (name, job_name, cron_expression, next_run_at) "
            "SELECT n::text, 'tests.noop', '0 6 * * *', now() + n * interval '1 second' "
            "FROM generate_series(1, 5000) AS n"
        )
        raw.execute("ANALYZE cron_schedules")

        plan = explain(raw, "schedules/lock_due_schedules", {"limit": 100})

        # The planner scans jobs_active if it knows that the table is empty.
        scanned = {one["Relation Name"] for one in nodes(plan) if one["Node Type"] == "Seq Scan"}
        assert scanned <= {"jobs_active"}
        used = {node["Index Name"] for node in nodes(plan) if "Index Name" in node}
        assert {"cron_schedules_due", "cron_schedules_queued"} <= used

    def test_a_schedule_that_another_process_is_firing_is_skipped(self, connect):
        factories.CronScheduleFactory()
        first, second = connect(), connect()
        with first.transaction():
            assert len(due(first)) == 1
            assert due(second) == []
        assert len(due(second)) == 1


def test_unfinished_jobs_are_distinguished_from_finished_ones():
    pending, running = factories.pending_job(), factories.running_job()
    finished = factories.completed_job()

    found = list_unfinished_jobs(connection, [pending.id, running.id, finished.id, 10**9])

    assert set(found) == {pending.id, running.id}


class TestFireSlots:
    """One job for each tick."""

    def test_a_tick_enqueues_the_job_of_its_schedule(self):
        now = factories.server_now()
        schedule = factories.CronScheduleFactory(tenant_id=5, payload={"a": 1}, payload_version=2)
        values = firing(
            schedule, now - MINUTE, queue="mail", priority=2, max_attempts=7, meta='{"m": 1}'
        )

        (fired,) = fire_slots(connection, [values])

        assert (fired.schedule_id, fired.queue_name, fired.is_pending) == (
            schedule.id,
            "mail",
            True,
        )
        row = ActiveJob.objects.get()
        assert (row.id, row.status) == (fired.job_id, JobStatus.PENDING)
        assert (row.scheduled_at, row.job_name) == (now - MINUTE, "tests.noop")
        assert (row.queue_name, row.tenant_id, row.priority) == ("mail", 5, 2)
        assert (row.payload, row.payload_version) == ({"a": 1}, 2)
        assert (row.max_attempts, row.meta) == (7, {"m": 1})

    def test_options_of_the_schedule_take_precedence(self):
        schedule = factories.CronScheduleFactory(queue_name="own", priority=-3, max_attempts=1)

        (fired,) = fire_slots(connection, [firing(schedule, factories.server_now())])

        row = ActiveJob.objects.get()
        assert fired.queue_name == row.queue_name == "own"
        assert (row.priority, row.max_attempts) == (-3, 1)

    def test_a_job_with_jitter_waits(self):
        schedule, now = factories.CronScheduleFactory(), factories.server_now()

        (fired,) = fire_slots(connection, [firing(schedule, now, jitter=MINUTE)])

        row = ActiveJob.objects.get()
        assert not fired.is_pending
        assert (row.status, row.scheduled_at) == (JobStatus.SCHEDULED, now + MINUTE)

    def test_a_job_expires_after_its_earliest_start(self):
        schedule = factories.CronScheduleFactory(expires=5 * MINUTE)
        now = factories.server_now()

        fire_slots(connection, [firing(schedule, now, jitter=MINUTE)])

        assert ActiveJob.objects.get().expires_at == now + 6 * MINUTE

    def test_groups_and_keys_apply_beside_jobs_without_them(self):
        schedule, now = factories.CronScheduleFactory(tenant_id=7), factories.server_now()
        factories.pending_job(tenant_id=7, idempotency_key="k", expires_at=now)
        options = [{}, {"group_key": "g", "idempotency_key": "k"}, {"group_key": "g"}]
        firings = [firing(schedule, now + n * MINUTE, **one) for n, one in enumerate(options)]

        _, first, second = (slot.job_id for slot in fire_slots(connection, firings))

        assert select("id", "jobs_active", "idempotency_key = 'k'") == [first]
        assert [job for _, job in select("place, job_id", "job_places")] == [first, second]

    def test_a_manual_run_is_due_now(self):
        schedule, before = factories.CronScheduleFactory(), factories.server_now()

        fire_slots(connection, [firing(schedule, None)])

        (record,) = list_runs(connection, [schedule.id], limit=5)
        assert record.kind == "manual"
        assert before <= record.slot_at <= factories.server_now()

    def test_ids_ascend_with_the_ticks(self):
        schedule, now = factories.CronScheduleFactory(), factories.server_now()
        times = [now - minutes * MINUTE for minutes in (5, 4, 3, 2, 1)]

        fired = fire_slots(connection, [firing(schedule, slot) for slot in times])

        found = ActiveJob.objects.order_by("id").values_list("id", "scheduled_at")
        assert list(found) == [(slot.job_id, at) for slot, at in zip(fired, times, strict=True)]

    def test_a_tick_never_fires_again_even_when_its_job_is_gone(self, connect):
        raw, slot = connect(), factories.server_now()
        schedule = factories.CronScheduleFactory()
        fire_slots(raw, [firing(schedule, slot)])
        complete(raw, *claim_jobs(raw).jobs)

        again = fire_slots(raw, [firing(schedule, slot), firing(schedule, slot + MINUTE)])

        assert len(again) == 1
        assert ActiveJob.objects.get().scheduled_at == slot + MINUTE
        assert check_invariants(raw) == []

    def test_the_aging_of_the_queue_applies(self):
        factories.QueueConfigFactory(queue_name="mail", priority_aging=MINUTE)
        schedule = factories.CronScheduleFactory(queue_name="mail")

        fire_slots(connection, [firing(schedule, factories.server_now())])

        assert ActiveJob.objects.get().priority_worth == 60_000

    @pytest.mark.parametrize("commits", [True, False])
    def test_two_concurrent_calls_fire_it_once(self, connect, background, commits):
        schedule, slot = factories.CronScheduleFactory(), factories.server_now()
        first, second, observer = connect(), connect(), connect()
        with first.transaction(force_rollback=not commits):
            fire_slots(first, [firing(schedule, slot)])
            waiting = background(fire_slots, second, [firing(schedule, slot)])
            wait_until_blocked(observer, second)

        assert (waiting.result() == []) is commits
        assert ActiveJob.objects.count() == 1
        assert check_invariants(observer) == []


def test_a_skipped_tick_is_recorded_and_never_fires():
    schedule, slot = factories.CronScheduleFactory(), factories.server_now()
    skip_slots(connection, [(schedule.id, slot)])
    skip_slots(connection, [(schedule.id, slot)])

    assert fire_slots(connection, [firing(schedule, slot)]) == []
    (record,) = list_runs(connection, [schedule.id], limit=5)
    assert (record.kind, record.job_id, record.status) == ("skipped", None, None)


class TestAdvanceSchedules:
    """The next tick."""

    def test_a_schedule_advances(self):
        one, other = factories.CronScheduleFactory.create_batch(2)
        now = factories.server_now()

        advance_schedules(
            connection,
            [
                ScheduleUpdate(
                    id=one.id,
                    handled_until=now,
                    next_run_at=now + MINUTE,
                    queued_slot_at=now,
                    job_id=7,
                ),
                ScheduleUpdate(id=other.id, handled_until=None, next_run_at=now, problem="bad"),
            ],
        )

        one.refresh_from_db()
        assert (one.last_slot_at, one.next_run_at, one.queued_slot_at) == (now, now + MINUTE, now)
        assert (one.last_job_id, one.problem) == (7, "")
        assert now <= one.last_run_at <= factories.server_now()
        other.refresh_from_db()
        assert (other.last_slot_at, other.next_run_at, other.problem) == (None, now, "bad")

    def test_the_last_scheduled_time_never_goes_back(self):
        now = factories.server_now()
        schedule = factories.CronScheduleFactory(last_slot_at=now)

        for until in (None, now - MINUTE):
            advance = ScheduleUpdate(id=schedule.id, handled_until=until, next_run_at=now)
            advance_schedules(connection, [advance])
            assert CronSchedule.objects.get().last_slot_at == now

    def test_the_last_job_is_the_new_one_or_else_the_duplicate(self):
        schedule = factories.CronScheduleFactory(last_job_id=7)
        values = {"id": schedule.id, "handled_until": None, "next_run_at": factories.server_now()}

        for job_id, last in [(None, 8), (9, 9)]:
            advance_schedules(connection, [ScheduleUpdate(**values, job_id=job_id, holder_id=8)])
            assert CronSchedule.objects.get().last_job_id == last

    def test_the_last_run_is_kept_when_nothing_was_fired(self):
        now = factories.server_now()
        schedule = factories.CronScheduleFactory(last_run_at=now, last_job_id=7)

        advance = ScheduleUpdate(id=schedule.id, handled_until=now, next_run_at=now + MINUTE)
        advance_schedules(connection, [advance])

        schedule.refresh_from_db()
        assert (schedule.last_run_at, schedule.last_job_id) == (now, 7)


def test_old_records_are_pruned_in_batches():
    schedule, now = factories.CronScheduleFactory(), factories.server_now()
    skip_slots(connection, [(schedule.id, now - n * MINUTE) for n in range(3)])

    def prune(limit, **later):
        later = now + timedelta(**later)
        return len(prune_slots(connection, retention=10 * MINUTE, limit=limit, now=later))

    assert [prune(2, minutes=9), prune(2, minutes=11), prune(2, minutes=11)] == [0, 2, 1]


class TestListSlots:
    """What became of a schedule's ticks."""

    def test_the_jobs_are_found_wherever_they_are(self, connect):
        raw, now = connect(), factories.server_now()
        schedule = factories.CronScheduleFactory()
        fire_slots(raw, [firing(schedule, now - 2 * MINUTE)])
        complete(raw, *claim_jobs(raw).jobs)
        fire_slots(raw, [firing(schedule, now - MINUTE)])
        gone = fire_slots(raw, [firing(schedule, now)])
        ActiveJob.objects.filter(id=gone[0].job_id).delete()

        found = list_runs(connection, [schedule.id], limit=10)

        assert [(record.slot_at, record.status) for record in found] == [
            (now, None),
            (now - MINUTE, "pending"),
            (now - 2 * MINUTE, "completed"),
        ]
        assert len(list_runs(connection, [schedule.id], limit=1)) == 1


class TestListLateSchedules:
    """Schedules that have not fired in time."""

    def test_late_and_invalid_schedules_are_found(self):
        now = factories.server_now()
        factories.CronScheduleFactory(name="in time", next_run_at=now - MINUTE)
        factories.CronScheduleFactory(name="new", active_since=now - MINUTE)
        factories.CronScheduleFactory(name="late", next_run_at=now - 3 * MINUTE, tenant_id=3)
        factories.CronScheduleFactory(name="never seen", active_since=now - 4 * MINUTE)
        factories.CronScheduleFactory(name="broken", next_run_at=now + MINUTE, problem="bad")
        factories.CronScheduleFactory(
            name="paused", next_run_at=now - 3 * MINUTE, enabled=False, problem="bad"
        )
        factories.CronScheduleFactory(name="removed", next_run_at=now - 3 * MINUTE, removed_at=now)

        found = list_late_schedules(connection, late_after=2 * MINUTE, limit=10, now=now)

        assert [(late.name, late.tenant_id, late.late_by, late.problem) for late in found] == [
            ("never seen", 0, 4 * MINUTE, ""),
            ("late", 3, 3 * MINUTE, ""),
            ("broken", 0, timedelta(0), "bad"),
        ]
        assert found[1].due_at == now - 3 * MINUTE
        assert len(list_late_schedules(connection, late_after=MINUTE, limit=1, now=now)) == 1


def test_names_are_unique_for_each_tenant():
    from django.db import IntegrityError, transaction

    factories.CronScheduleFactory(name="report", tenant_id=1)
    factories.CronScheduleFactory(name="report", tenant_id=2)
    with pytest.raises(IntegrityError), transaction.atomic():
        factories.CronScheduleFactory(name="report", tenant_id=2)

    assert CronSchedule.objects.count() == 2


def test_a_schedules_priority_of_zero_overrides_that_of_its_job():
    schedule = factories.CronScheduleFactory(priority=0)

    fire_slots(connection, [firing(schedule, None, priority=5)])

    assert ActiveJob.objects.get().priority == 0


def test_schedules_that_fire_at_the_same_time_keep_their_own_options():
    firings = [
        calls.firing(factories.CronScheduleFactory(job_name=name), PAST, queue=name)
        for name in "ab"
    ]

    schedules.fire_slots(connection, firings)

    assert select("job_name, queue_name", "jobs_active") == [("a", "a"), ("b", "b")]
