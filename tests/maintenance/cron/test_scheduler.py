"""Each tick (scheduled time) of a schedule enqueues one job."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance.cron.scheduler import Scheduler, SlotPruner
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.store.enqueue import enqueue_job
from django_pgjobs.store.monitoring.stuck import list_skipped_schedules
from django_pgjobs.store.operations.administer import cancel_jobs
from tests import factories
from tests.invariants import check_invariants
from tests.maintenance.schedules import DEFAULTS, HOUR, MIDNIGHT, MINUTE, SECOND, hourly, slots
from tests.producer.notifications import add_worker, notified
from tests.store.calls import claim_jobs, complete, new_job

pytestmark = pytest.mark.quick


def known():
    pass


@pytest.fixture
def scheduler():
    registry = Registry()
    registry.add(
        JobDefinition(
            name="tests.known", function=known, queue="reports", max_attempts=7, priority=2
        )
    )
    return Scheduler(registry=registry, defaults=DEFAULTS)


@pytest.fixture
def at(connection, scheduler):
    """Return a function that runs the scheduler at a given offset from midnight."""

    def at(after=timedelta(0), batch_size=10):
        return scheduler.run_once(connection, batch_size=batch_size, now=MIDNIGHT + after)

    return at


def records(connection):
    rows = connection.execute("SELECT slot_at, kind FROM cron_runs ORDER BY slot_at")
    return [(f"{at.astimezone(UTC):%H:%M}", kind) for at, kind in rows]


def test_nothing_is_due(at):
    hourly()
    hourly(next_run_at=MIDNIGHT, enabled=False)
    hourly(next_run_at=MIDNIGHT, removed_at=MIDNIGHT)

    assert at(59 * MINUTE).touched == []


def test_a_due_tick_enqueues_its_job_and_advances_the_schedule(connection, at):
    schedule = hourly(job_name="tests.known", payload={"x": 1}, tenant_id=4, payload_version=3)

    (job_id,) = at(HOUR + SECOND).touched

    job = ActiveJob.objects.get(pk=job_id)
    assert (job.job_name, job.payload, job.tenant_id) == ("tests.known", {"x": 1}, 4)
    assert (job.queue_name, job.max_attempts, job.priority) == ("reports", 7, 2)
    assert (job.payload_version, job.status) == (3, "pending")
    assert job.scheduled_at == MIDNIGHT + HOUR
    assert job.meta == {
        "schedule": schedule.name,
        "slot": "2026-06-15T01:00:00+00:00",
        "timezone": "UTC",
    }
    schedule.refresh_from_db()
    assert (schedule.last_slot_at, schedule.next_run_at) == (MIDNIGHT + HOUR, MIDNIGHT + 2 * HOUR)
    assert (schedule.last_run_at, schedule.last_job_id) == (MIDNIGHT + HOUR + SECOND, job_id)
    assert at(HOUR + SECOND).touched == []
    assert records(connection) == [("01:00", "slot")]


def test_options_of_the_schedule_override_those_of_the_job(at):
    hourly(job_name="tests.known", queue_name="own", priority=9, max_attempts=1)

    at(HOUR)

    job = ActiveJob.objects.get()
    assert (job.queue_name, job.priority, job.max_attempts) == ("own", 9, 1)


def test_a_job_that_this_process_does_not_know_is_still_enqueued(at):
    hourly(job_name="tests.elsewhere")

    at(HOUR)

    job = ActiveJob.objects.get()
    assert (job.queue_name, job.priority, job.max_attempts) == ("default", 0, 3)


def test_more_schedules_than_a_batch(at):
    for _ in range(3):
        hourly()

    reports = [at(HOUR, batch_size=2) for _ in range(2)]

    assert [len(report.touched) for report in reports] == [2, 1]
    assert [report.is_full for report in reports] == [True, False]


class TestStart:
    """No tick fires from before the schedule existed."""

    def test_a_new_schedule_waits_for_its_first_tick(self, at):
        schedule = factories.CronScheduleFactory(
            cron_expression="0 * * * *", active_since=MIDNIGHT + MINUTE
        )

        assert at(2 * MINUTE).touched == []
        schedule.refresh_from_db()
        assert schedule.next_run_at == MIDNIGHT + HOUR

    def test_a_schedule_created_while_maintenance_was_down_has_ticks_from_then_on(self, at):
        factories.CronScheduleFactory(
            cron_expression="0 * * * *",
            active_since=MIDNIGHT + 10 * MINUTE,
            catch_up="catch_up",
        )

        at(3 * HOUR)

        assert slots() == ["15 01:00", "15 02:00", "15 03:00"]

    def test_no_tick_fires_from_before_it_was_resumed(self, at):
        hourly(catch_up="catch_up", active_since=MIDNIGHT + 150 * MINUTE)

        at(3 * HOUR)

        assert slots() == ["15 03:00"]

    def test_a_paused_schedule_does_not_fire(self, at):
        hourly(catch_up="catch_up", enabled=False)

        assert at(12 * HOUR).touched == []


class TestOnce:
    """A tick fires once, whatever happens."""

    def test_a_tick_that_has_fired_does_not_fire_again(self, at):
        """Even if its job is gone and the schedule's row is reset manually."""
        schedule = hourly()
        at(HOUR)
        ActiveJob.objects.all().delete()
        CronSchedule.objects.update(next_run_at=schedule.next_run_at)

        assert at(HOUR + MINUTE).touched == []

    def test_a_tick_does_not_fire_again_if_its_mark_is_lost(self, connection, at):
        schedule = hourly()
        at(HOUR)
        CronSchedule.objects.update(
            next_run_at=schedule.next_run_at, last_slot_at=schedule.last_slot_at
        )

        assert at(HOUR + MINUTE).touched == []
        assert len(slots()) == 1
        assert check_invariants(connection) == []

    def test_a_tick_does_not_fire_again_if_its_record_is_pruned(self, connection, at):
        schedule = hourly()
        at(HOUR)
        connection.execute("DELETE FROM cron_runs")
        CronSchedule.objects.update(next_run_at=schedule.next_run_at)

        assert at(HOUR + MINUTE).touched == []

    def test_a_clock_that_steps_back_fires_nothing_again(self, at):
        hourly(catch_up="catch_up")
        at(5 * HOUR)
        at(2 * HOUR)
        CronSchedule.objects.update(next_run_at=MIDNIGHT - HOUR)
        at(2 * HOUR)

        at(6 * HOUR)

        assert slots() == [f"15 0{hour}:00" for hour in range(1, 7)]

    def test_the_next_run_follows_the_last_tick_after_the_clock_steps_back(self, at):
        schedule = hourly(next_run_at=None)

        at(-3 * HOUR)

        schedule.refresh_from_db()
        assert schedule.next_run_at == MIDNIGHT + HOUR

    def test_two_schedulers_share_the_work(self, connect, scheduler):
        one, other = connect(autocommit=False), connect()
        hourly()
        now = MIDNIGHT + HOUR
        with one.transaction():
            fired = scheduler.run_once(one, batch_size=10, now=now).touched
            assert scheduler.run_once(other, batch_size=10, now=now).touched == []

        assert len(fired) == 1
        assert scheduler.run_once(other, batch_size=10, now=now).touched == []


class TestCatchUp:
    """Maintenance was down for twelve ticks."""

    AWAY = 12 * HOUR + 30 * MINUTE

    def test_skip_fires_the_latest(self, at):
        hourly()

        at(self.AWAY)

        assert slots() == ["15 12:00"]
        assert "missed" not in ActiveJob.objects.get().meta

    def test_skip_prefers_a_tick_that_is_on_time(self, at):
        hourly()

        at(3 * HOUR)

        assert slots() == ["15 03:00"]

    def test_catch_up_fires_each(self, at, caplog):
        hourly(catch_up="catch_up", catch_up_limit=12)

        at(self.AWAY)

        assert slots() == [f"15 {hour:02}:00" for hour in range(1, 13)]
        last = CronSchedule.objects.values_list("last_slot_at", "last_job_id").get()
        assert last == (MIDNIGHT + 12 * HOUR, ActiveJob.objects.latest("id").id)
        assert "catch_up_limit" not in caplog.text
        assert at(self.AWAY).touched == []

    def test_catch_up_is_bounded(self, at, caplog):
        schedule = hourly(catch_up="catch_up", catch_up_limit=3, name="bounded")

        at(self.AWAY)

        assert slots() == ["15 10:00", "15 11:00", "15 12:00"]
        assert any(log.levelname == "WARNING" and "bounded" in log.args for log in caplog.records)
        schedule.refresh_from_db()
        assert schedule.next_run_at == MIDNIGHT + 13 * HOUR

    def test_very_many_ticks_are_fired_in_several_transactions(self, at, monkeypatch):
        monkeypatch.setattr("django_pgjobs.maintenance.cron.scheduler.MAX_FIRINGS", 24)
        for _ in range(5):
            hourly(catch_up="catch_up")

        reports = [at(self.AWAY) for _ in range(3)]

        assert [len(report.touched) for report in reports] == [24, 24, 12]
        assert [report.is_full for report in reports] == [True, True, False]

    def test_collapse_fires_one_and_lists_the_others(self, at):
        hourly(catch_up="collapse")

        at(self.AWAY)

        assert slots() == ["15 12:00"]
        missed = ActiveJob.objects.get().meta["missed"]
        assert missed["slots"] == [f"2026-06-15T{hour:02}:00:00+00:00" for hour in range(1, 12)]
        assert (missed["count"], missed["is_all"]) == (11, True)

    def test_only_the_first_of_several_jobs_lists_the_missed_ticks(self, at):
        hourly(cron_expression="@every 30s", catch_up="collapse")

        at(5 * MINUTE)

        assert ["missed" in job.meta for job in ActiveJob.objects.order_by("id")] == [True, False]

    def test_collapse_lists_the_latest_of_many(self, at):
        hourly(catch_up="collapse", catch_up_limit=2)

        at(self.AWAY)

        missed = ActiveJob.objects.get().meta["missed"]
        assert missed["slots"] == ["2026-06-15T10:00:00+00:00", "2026-06-15T11:00:00+00:00"]
        assert (missed["count"], missed["is_all"]) == (2, False)

    def test_a_tick_that_is_on_time_replaces_the_missed_ones(self, at):
        hourly(catch_up="collapse", catch_up_limit=2)

        at(4 * HOUR + 10 * SECOND)

        assert slots() == ["15 04:00"]
        assert ActiveJob.objects.get().meta["missed"]["count"] == 2

    @pytest.mark.parametrize("catch_up", ["skip", "catch_up", "collapse"])
    def test_a_tick_that_is_only_a_little_late_was_not_missed(self, at, catch_up):
        """A change of leader takes a few seconds, during which no tick may be lost."""
        hourly(cron_expression="* * * * * *", catch_up=catch_up)

        at(20 * SECOND)

        assert len(slots()) == 20
        assert not ActiveJob.objects.filter(meta__has_key="missed").exists()

    def test_thousands_of_missed_ticks_are_not_enumerated(self, at):
        hourly(cron_expression="* * * * * *", active_since=MIDNIGHT - timedelta(days=900))

        at(timedelta(days=800))

        assert len(slots()) == 60


class TestOverlap:
    """The next tick comes while the last job is unfinished."""

    @pytest.fixture
    def finish(self, connection):
        """Return a function that finishes all existing jobs."""
        return lambda: complete(connection, *claim_jobs(connection).jobs)

    def test_allow_fires_it(self, at):
        hourly()
        at(HOUR)
        at(2 * HOUR)

        assert slots() == ["15 01:00", "15 02:00"]

    def test_skip_waits_for_the_next_tick(self, connection, at, finish):
        hourly(overlap="skip")
        at(HOUR)
        at(2 * HOUR)
        assert slots() == ["15 01:00"]
        finish()
        at(2 * HOUR + MINUTE)
        assert slots() == []

        at(3 * HOUR)

        assert slots() == ["15 03:00"]
        assert records(connection) == [("01:00", "slot"), ("02:00", "skipped"), ("03:00", "slot")]
        assert check_invariants(connection) == []

    def test_queue_one_fires_the_latest_when_the_job_has_finished(self, connection, at, finish):
        schedule = hourly(overlap="queue_one")
        at(HOUR)
        at(2 * HOUR)
        at(3 * HOUR)
        assert slots() == ["15 01:00"]
        schedule.refresh_from_db()
        assert schedule.queued_slot_at == MIDNIGHT + 3 * HOUR
        finish()

        at(3 * HOUR + 20 * MINUTE)

        assert slots() == ["15 03:00"]
        schedule.refresh_from_db()
        assert schedule.queued_slot_at is None
        assert records(connection) == [("01:00", "slot"), ("02:00", "skipped"), ("03:00", "slot")]

    def test_a_queued_tick_and_a_due_one_do_not_overlap_either(self, at, finish):
        hourly(overlap="queue_one")
        at(HOUR)
        at(2 * HOUR)
        finish()

        at(3 * HOUR)

        assert slots() == ["15 02:00"]
        finish()
        at(3 * HOUR + MINUTE)
        assert slots() == ["15 03:00"]

    def test_a_queued_tick_is_kept_while_the_schedule_cannot_run(self, at):
        schedule = hourly(overlap="queue_one", queued_slot_at=MIDNIGHT, timezone="Mars/Olympus")

        at(HOUR)

        schedule.refresh_from_db()
        assert "Mars/Olympus" in schedule.problem
        assert schedule.queued_slot_at == MIDNIGHT

    def test_a_queued_tick_gets_no_jitter(self, at):
        hourly(overlap="queue_one", queued_slot_at=MIDNIGHT, jitter=30 * MINUTE)

        at()

        assert ActiveJob.objects.get().scheduled_at == MIDNIGHT

    @pytest.mark.parametrize("overlap", ["skip", "allow"])
    def test_another_policy_drops_a_queued_tick(self, at, overlap):
        hourly(overlap=overlap, queued_slot_at=MIDNIGHT)

        at(HOUR)

        assert slots() == ["15 01:00"]

    def test_queued_ticks_do_not_delay_due_ones(self, at):
        for _ in range(3):
            hourly(overlap="queue_one")
        at(HOUR)
        at(2 * HOUR)
        hourly()

        report = at(2 * HOUR + MINUTE, batch_size=2)

        assert (len(report.touched), report.is_full) == (1, False)

    def test_only_its_own_unexpired_job_holds_back_a_schedule(self, at):
        for name, hours in [("expired", 1), ("held", 2), ("also held", 2)]:
            job = factories.pending_job(expires_at=MIDNIGHT + hours * HOUR)
            hourly(name=name, overlap="skip", last_job_id=job.id)

        (job_id,) = at(HOUR).touched

        assert ActiveJob.objects.get(pk=job_id).meta["schedule"] == "expired"

    def test_a_job_that_backs_off_is_unfinished(self, at):
        schedule = hourly(overlap="skip")
        failed = factories.failed_job()
        CronSchedule.objects.update(last_job_id=failed.id)

        assert at(HOUR).touched == []
        schedule.refresh_from_db()
        assert schedule.last_job_id == failed.id


def test_jitter_delays_the_job_and_not_the_tick(connection, at):
    for _ in range(20):
        hourly(jitter=10 * MINUTE)

    at(HOUR, batch_size=100)

    delays = [job.scheduled_at - MIDNIGHT - HOUR for job in ActiveJob.objects.all()]
    assert all(timedelta(0) <= delay < 10 * MINUTE for delay in delays)
    assert len(set(delays)) == 20
    assert max(delays) > 5 * MINUTE
    assert set(ActiveJob.objects.values_list("status", flat=True)) == {"scheduled"}
    assert set(records(connection)) == {("01:00", "slot")}


def test_each_run_of_a_schedule_has_its_own_jitter(at):
    hourly(jitter=10 * MINUTE)
    delays = set()

    for hour in (1, 2, 3):
        at(hour * HOUR)
        delays.add(ActiveJob.objects.latest("id").scheduled_at - MIDNIGHT - hour * HOUR)
        ActiveJob.objects.all().delete()

    assert len(delays) == 3


def test_a_schedule_that_can_never_run_stops_no_other(at, caplog):
    bad = hourly(cron_expression="0 0 30 2 *", name="thirtieth of February")
    hourly()

    assert len(at(HOUR).touched) == 1

    bad.refresh_from_db()
    assert "0 0 30 2 *" in bad.problem
    assert "'thirtieth of February'" in caplog.text


def test_a_schedule_that_could_not_run_for_a_while_catches_up(at):
    """A process that lacks time zone data must not stop the schedule for good."""
    bad = hourly(timezone="Mars/Olympus", catch_up="catch_up")
    at(HOUR)
    # This stands for new time zone data. Without active_since, it would count as an edit.
    CronSchedule.objects.update(timezone="UTC", active_since=MIDNIGHT)

    assert at(HOUR + 9 * MINUTE).touched == []
    at(2 * HOUR)

    assert slots() == ["15 01:00", "15 02:00"]
    bad.refresh_from_db()
    assert bad.problem == ""


def test_all_ticks_are_recorded_on_time_while_all_workers_are_busy(at):
    """No job is claimed, and the schedule does not wait for that."""
    hourly(cron_expression="* * * * *")

    for minute in range(1, 6):
        at(minute * MINUTE + SECOND)

    assert slots() == [f"15 00:0{minute}" for minute in range(1, 6)]


def test_the_records_of_ticks_are_kept_as_long_as_history(connection, at):
    hourly()
    at(HOUR)

    def prune(days):
        pruner = SlotPruner(retention=days and timedelta(days=days))
        return len(pruner.run_once(connection, batch_size=10).touched)

    connection.execute("UPDATE cron_runs SET recorded_at = now() - interval '5 days'")
    assert [prune(None), prune(6), prune(4), prune(4)] == [0, 0, 1, 0]


@pytest.mark.parametrize(
    ("use_tz", "zone", "session_zone"),
    [
        (True, "UTC", "Australia/Lord_Howe"),
        (False, "America/New_York", "UTC"),
        (False, "Asia/Kathmandu", "America/New_York"),
    ],
)
class TestChangedClocks:
    """Whatever zones the project, the server and the schedule have."""

    @pytest.fixture(autouse=True)
    def zones(self, settings, connection, session_zone, use_tz, zone):
        settings.USE_TZ, settings.TIME_ZONE = use_tz, zone
        connection.execute(f"SET TimeZone = '{session_zone}'")

    def fired_by(self, connection, scheduler, expression, start, hours):
        """Run the scheduler every quarter of an hour, and return the ticks in UTC."""
        begin = datetime.fromisoformat(start).replace(tzinfo=UTC)
        connection.execute(
            "INSERT INTO cron_schedules (name, job_name, cron_expression, timezone, active_since) "
            "VALUES ('s', 'tests.noop', %s, 'America/New_York', %s)",
            [expression, begin],
        )
        for minutes in range(0, hours * 60, 15):
            now = begin + timedelta(minutes=minutes)
            scheduler.run_once(connection, batch_size=10, now=now)
        rows = connection.execute(
            "SELECT to_char(scheduled_at AT TIME ZONE 'UTC', 'MM-DD HH24:MI') FROM jobs_active "
            "ORDER BY scheduled_at"
        )
        return [text for (text,) in rows]

    def test_in_spring_there_is_one_tick_a_day(self, connection, scheduler):
        found = self.fired_by(connection, scheduler, "30 2 * * *", "2026-03-07T12:00", 48)

        # 02:30 does not exist: it is due at 03:00 daylight time. The next day is normal.
        assert found == ["03-08 07:00", "03-09 06:30"]

    def test_in_autumn_there_is_one_tick_a_day(self, connection, scheduler):
        found = self.fired_by(connection, scheduler, "30 1 * * *", "2026-10-31T12:00", 48)

        assert found == ["11-01 05:30", "11-02 06:30"]

    def test_in_autumn_an_hourly_schedule_continues(self, connection, scheduler):
        found = self.fired_by(connection, scheduler, "30 * * * *", "2026-11-01T05:00", 3)

        assert found == ["11-01 05:30", "11-01 06:30", "11-01 07:30"]


class TestUniqueJobs:
    @pytest.fixture
    def scheduler(self):
        registry = Registry()
        registry.add(JobDefinition(name="tests.known", function=known, unique_by=[]))
        return Scheduler(registry=registry, defaults=DEFAULTS, listen=False)

    def test_no_tick_fires_while_the_unique_job_is_unfinished(self, connection, at):
        hourly(job_name="tests.known")
        hourly(job_name="tests.known", tenant_id=7)
        factories.pending_job(job_name="tests.known", idempotency_key="*")

        at(HOUR)

        jobs = ActiveJob.objects.values_list("tenant_id", "idempotency_key")
        assert sorted(jobs) == [(0, "*"), (7, "*")]
        assert sorted(records(connection)) == [("01:00", "skipped"), ("01:00", "slot")]

    def test_a_tick_succeeds_a_job_that_is_being_cancelled(self, connection, at):
        hourly(job_name="tests.known", overlap="allow")
        old = factories.running_job(job_name="tests.known", idempotency_key="*")
        cancel_jobs(connection, [old.id], reason="Stuck.")

        at(HOUR)
        at(2 * HOUR)

        new = ActiveJob.objects.exclude(pk=old.id).get()
        assert (new.idempotency_key, new.held_by) == ("*", f"job {old.id}")
        assert connection.execute("SELECT wants FROM job_dependencies").fetchall() == [
            ("failure",)
        ]
        changes = connection.execute("SELECT gate FROM pgjobs_gate_changes").fetchall()
        assert (new.held_by,) in changes
        assert sorted(records(connection)) == [("01:00", "slot"), ("02:00", "skipped")]

    @pytest.mark.parametrize("overlap", ["allow", "skip"])
    def test_the_job_that_holds_the_key_is_reported(self, connection, at, overlap):
        schedule = hourly(job_name="tests.known", overlap=overlap)
        long_ago = datetime(2020, 1, 1, tzinfo=UTC)
        holder = factories.pending_job(
            job_name="tests.known", idempotency_key="*", scheduled_at=long_ago
        )

        for hours in (1, 2, 3):
            at(hours * HOUR)

        (skipped,) = list_skipped_schedules(connection, skips=3, limit=10)
        schedule.refresh_from_db()
        assert (skipped.job_id, schedule.last_run_at) == (holder.pk, None)

    def test_a_duplicate_is_found_among_other_schedules(self, at):
        hourly(catch_up="catch_up", next_run_at=MIDNIGHT)
        schedule = hourly(job_name="tests.known", tenant_id=7)
        holder = factories.pending_job(job_name="tests.known", idempotency_key="*", tenant_id=7)

        assert len(at(2 * HOUR).touched) == 2

        schedule.refresh_from_db()
        assert schedule.last_job_id == holder.id

    def test_two_schedules_with_one_key_enqueue_one_job(self, connection, at):
        for _ in range(2):
            hourly(job_name="tests.known")

        assert len(at(HOUR).touched) == 1
        assert sorted(records(connection)) == [("01:00", "skipped"), ("01:00", "slot")]

    def test_a_tick_is_not_queued_behind_a_duplicate(self, connection, at):
        hourly(job_name="tests.known", overlap="queue_one")
        factories.pending_job(job_name="tests.known", idempotency_key="*")

        for hours in (1, 2):
            at(hours * HOUR)

        assert records(connection) == [("01:00", "skipped"), ("02:00", "skipped")]

    def test_of_several_ticks_at_once_the_first_fires(self, connection, at):
        hourly(job_name="tests.known", catch_up="catch_up")

        at(2 * HOUR)

        assert slots() == ["15 01:00"]
        assert records(connection) == [("01:00", "slot"), ("02:00", "skipped")]

    @pytest.mark.parametrize(("commits", "record"), [(True, "skipped"), (False, "slot")])
    def test_an_uncommitted_duplicate_holds_back_only_its_own_schedule(
        self, connect, scheduler, commits, record
    ):
        hourly(job_name="tests.known")
        hourly(job_name="tests.noop")
        maintenance, other = connect(options="-c lock_timeout=50ms"), connect()
        names = ActiveJob.objects.values_list("job_name", flat=True)
        with other.transaction(force_rollback=not commits):
            enqueue_job(other, new_job(job_name="tests.known", idempotency_key="*"))

            scheduler.run_once(maintenance, batch_size=10, now=MIDNIGHT + HOUR)

            assert list(names.all()) == ["tests.noop"]
            assert not scheduler.run_once(maintenance, batch_size=1, now=MIDNIGHT + HOUR).is_full
        scheduler.run_once(maintenance, batch_size=10, now=MIDNIGHT + HOUR)
        assert sorted(names.all()) == ["tests.known", "tests.noop"]
        assert sorted(records(other)) == [("01:00", record), ("01:00", "slot")]


def test_a_tick_wakes_an_idle_worker(connection, connect, at):
    listener = connect()
    add_worker(connection, "a", queue="reports")
    listener.execute("LISTEN channel_a")
    hourly(job_name="tests.known")

    at(HOUR)

    assert notified(listener) == ["channel_a"]
