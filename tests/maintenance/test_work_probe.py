"""Idle maintenance sends one statement per tick, and no service sleeps through its work."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.maintenance.bloat.epochs import CLAIMS_PER_EPOCH, NO_FLOOR
from django_pgjobs.maintenance.work_probe import LONGEST_SLEEP
from django_pgjobs.store.gates.unblocking import record_changes
from django_pgjobs.store.maintenance.epochs import read_epochs
from tests import factories
from tests.maintenance.ticks import (
    WORK,
    count_claims,
    dependent_of,
    each_case,
    end_unrecorded,
    idle_worker,
    is_noticed,
    later_schedule,
    paused_name,
    sql,
    ticking,
    waiter_of,
    watched_parent,
)


@pytest.fixture
def ticks(tables):
    with ticking() as ticks:
        yield ticks


def status(job):
    job.refresh_from_db()
    return job.status


def lose_connection(ticks):
    """Run the real loop up to its pause after the error."""
    sql("SELECT pg_terminate_backend(%s, 10000)", ticks.session.connection.info.backend_pid)
    ticks.now += 1
    stopping = ticks.maintainer._stopping
    stopping.wait = lambda _pause: stopping.set()
    ticks.maintainer.run()
    stopping.clear()


def test_work_that_only_waits_costs_one_statement_per_tick(ticks):
    # The inspector looks closer at a DEFAULT partition that has pages, even with only dead rows.
    sql("TRUNCATE jobs_completed, job_attempts")
    idle_worker()
    later_schedule()
    paused_name()
    factories.BreakerFactory()
    factories.LimitFactory()
    factories.pending_job(queue_name="unserved")
    waiter_of(watched_parent())
    dependent_of(watched_parent())
    ticks.run(40)

    # The statistics of an earlier test may arrive in one of the minutes.
    sent = min((ticks.run(60) for _ in range(4)), key=lambda one: one.total())

    assert sent.pop("find_maintenance_work") == 60
    assert sent.pop("expire_retries", 0) <= 2 * sent["expire_jobs"]
    assert sent.total() <= 65, sent
    assert not sent.keys() & {"review_waits", "list_blocked_gates", "stage_jobs", "read_epochs"}


@pytest.mark.parametrize(
    ("service", "statement"), [("epochs", "read_epochs"), ("gate changes", "take_changes")]
)
def test_a_few_ordinary_jobs_do_not_wake_a_service(ticks, service, statement):
    ticks.fall_asleep(service)
    sent = []

    for _ in range(10):
        factories.running_job()
        count_claims(5)
        sent.append(ticks.run(1)[statement])

    # The count of claims may pass a round number, which wakes the epochs for one tick.
    assert sent.count(0) >= 8


def test_the_waiting_floor_rises_without_further_claims(ticks, connect):
    report, writer = connect(), connect()
    ticks.fall_asleep("epochs")

    def floor_after(seconds):
        ticks.run(seconds)
        return read_epochs(ticks.session.connection).waiting_floor

    with report.transaction():
        report.execute("SELECT pg_current_xact_id()")
        count_claims(501)
        assert floor_after(3) == NO_FLOOR
        with writer.transaction():
            writer.execute("LOCK jobs_active IN ROW EXCLUSIVE MODE")
            count_claims(CLAIMS_PER_EPOCH)
            assert floor_after(6) > NO_FLOOR
        # The end of the writer lowers it for a moment.
        assert floor_after(6) > NO_FLOOR


def test_every_frequent_service_sleeps_and_has_a_case(ticks):
    services = ticks.maintainer._services
    frequent = {one.name for one in services if one.interval < timedelta(seconds=10)}

    assert frequent | {"waits", "children"} == ticks.sleepers() == {service for service, _ in WORK}


@each_case
def test_work_is_noticed_within_a_tick(ticks, case):
    assert is_noticed(ticks, case)


@pytest.mark.exhaustive
@each_case
def test_work_is_noticed_after_an_outage(ticks, case):
    ticks.keep({case[0]})
    ticks.run(1)
    lose_connection(ticks)

    assert is_noticed(ticks, case)


def test_an_outage_wakes_a_service_without_a_sign_of_work(ticks):
    ticks.fall_asleep("waits")
    lose_connection(ticks)
    ticks.now += 10

    assert ticks.run(1)["review_waits"] == 1


def test_a_sleeping_service_still_runs_now_and_then(ticks):
    ticks.fall_asleep("breakers")
    ticks.now += LONGEST_SLEEP

    assert ticks.run(5)["prune_outcomes"] == 1


def test_the_reaper_never_sleeps_long_enough_to_suspect_an_outage(ticks):
    ticks.fall_asleep("reaper")

    assert [ticks.run(15)["record_reaper_run"] for _ in range(2)] == [1, 1]


def test_an_idle_worker_is_woken_until_it_takes_the_job(ticks):
    ticks.fall_asleep("stager")
    idle_worker()
    factories.pending_job()

    assert ticks.run(10)["wake_idle_workers"] >= 9


def test_a_locked_table_does_not_hide_other_work(ticks, connection):
    ticks.fall_asleep("stager")
    job = factories.scheduled_job(due_in=timedelta(0))
    ticks.session.connection.execute("SET lock_timeout = '50ms'")
    with connection.transaction():
        connection.execute("LOCK bulk_acts")
        ticks.run(1)

    assert status(job) == "pending"


@pytest.mark.parametrize(
    ("service", "make"),
    [("gates", dependent_of), ("gate changes", dependent_of), ("waits", waiter_of)],
)
def test_a_service_stays_awake_for_a_locked_job(ticks, connection, service, make):
    job = make(parent := watched_parent())
    ticks.fall_asleep(service)
    end_unrecorded(parent)
    record_changes(connection, [f"job {parent.id}"])
    with connection.transaction():
        connection.execute("SELECT FROM jobs_active FOR UPDATE")
        ticks.run(3)
    assert status(job) != "pending"

    ticks.run(34)

    assert status(job) == "pending"


def test_a_change_behind_a_sweep_starts_another(ticks):
    first, second = watched_parent(), watched_parent()
    jobs = [waiter_of(parent) for parent in [first] + [second] * 11]
    ticks.maintainer._batch_size = 1
    ticks.keep({"waits"})
    ticks.run(0)
    end_unrecorded(first)

    assert ticks.run(2)["review_waits"] == 2
    assert status(jobs[0]) != "pending"
    ticks.run(34)
    assert status(jobs[0]) == "pending"


def test_epochs_stay_awake_while_a_transaction_may_commit_late(ticks, connection):
    ticks.keep({"epochs"})
    with connection.transaction():
        connection.execute("LOCK jobs_active IN ROW EXCLUSIVE MODE")
        ticks.run(3)

        assert ticks.run(1)["list_writers"] >= 3


def test_sweeps_never_sleep_on_a_server_without_statistics(ticks):
    dependent_of(watched_parent())
    ticks.fall_asleep("gates")
    ticks.session.connection.execute("SET track_counts = off")
    ticks.run(3)

    assert ticks.run(2)["list_blocked_gates"]
