"""One kind of job doesn't hold up the others: full pools, backfills and long jobs."""

from __future__ import annotations

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from math import inf

import psycopg
import pytest
from celery import Celery
from django.db import connections

from django_pgjobs.celery.running.lifecycle import CeleryExtension
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.models import ActiveJob, QueueConfig, TenantConfig
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.store.maintenance import epochs
from django_pgjobs.store.sql import statement
from django_pgjobs.worker.capacity import SPARE
from django_pgjobs.worker.claim import by_name
from django_pgjobs.worker.options import connections_needed
from django_pgjobs.worker.pools.stuck_handlers import StuckHandlers
from django_pgjobs.worker.worker import Worker
from tests.factories import pending_job, pending_jobs, server_now
from tests.fixtures.database import url_of
from tests.worker.job_mix import mixed_registry, new_worker, noop
from tests.worker.stepped import options_of, stepped_worker

__all__ = ["new_worker", "stepped_worker"]


@pytest.fixture
def held_vacuum(connection):
    """Pin the horizon, and return a function that puts the backlog in a kept epoch."""

    def keep_backlog():
        epoch = epochs.move_epoch(connection)
        floors = epochs.write_floors(connection, epoch=epoch)
        epochs.use_floors(connection, generation=floors.generation)
        assert epochs.raise_epoch_low(connection, epoch=epoch)

    with psycopg.connect(url_of(connection)) as holder:
        holder.execute("SELECT pg_current_xact_id()")
        yield keep_backlog


@pytest.fixture(params=["direct", "pgbouncer", "held_vacuum"])
def age_backlog(request, connection):
    """Run a test under each condition. It calls the result once its backlog is there."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "pgbouncer":
            address = psycopg.conninfo.conninfo_to_dict(request.getfixturevalue("pooled_url"))
            connections["default"].ensure_connection()
            patch.setitem(connections["default"].settings_dict, "PORT", address["port"])
        is_held = request.param == "held_vacuum"
        yield request.getfixturevalue("held_vacuum") if is_held else lambda: None


def add(name, count=1, **fields):
    return [job.id for job in pending_jobs(count, job_name=name, **fields)]


def add_many(connection, name, count):
    query = "SELECT pgjobs_enqueue(%s, '{}') FROM generate_series(1, %s)"
    connection.execute(query, [name, count])


@pytest.fixture
def full_processes(new_worker):
    """Return a function that makes a worker whose process pool has a backlog."""
    add("resize", 3)
    return lambda **options: new_worker(**{"has_processes": True} | options)


def test_a_full_pool_leaves_the_others_working_and_none_hoards(age_backlog, full_processes):
    worker = full_processes()
    ids = add("mail") + add("backfill")
    age_backlog()
    ids += add("mail") + add("backfill", 4)
    worker.claim()

    assert [job.id for job in worker.started[1:]] == ids[:4]
    assert ActiveJob.objects.filter(claims__gt=0).count() == 5
    assert worker.finish("resize") == ["resize"]
    assert worker.finish("mail") == ["backfill"]


def test_a_full_pool_does_not_hide_an_undeclared_queue(full_processes):
    worker = full_processes()
    add("mail", queue_name="urgent")

    assert worker.claim() == ["mail"]


def test_a_job_behind_a_backfill_gets_the_next_slot(age_backlog, new_worker):
    add("backfill", 10)
    age_backlog()
    worker = new_worker()
    add("mail")

    assert worker.claim() == [], "An explicit concurrency is a maximum."
    assert worker.finish() == ["mail"]


def test_jobs_behind_long_ones_take_turns_in_a_spare_thread(age_backlog, new_worker):
    add("backfill", 10)
    age_backlog()
    worker = new_worker(spare=True)
    assert worker.count() == {"backfill": 4}
    add("mail", 2)

    assert worker.claim() == ["mail"]
    assert worker.finish("mail") == ["mail"]
    assert worker.finish("mail") == []


def test_long_jobs_of_other_names_leave_a_spare_thread(new_worker):
    for name in ("backfill", "export", "report"):
        add(name, 6)
    worker = new_worker(spare=True)
    add("mail")
    worker.claim()

    assert worker.count() == {"backfill": 4, "export": 1, "report": 1, "mail": 1}


def test_a_name_that_is_known_to_be_slow_gets_no_spare_thread(new_worker):
    add("backfill", 10)
    worker = new_worker(spare=True)
    worker.learn(export=by_name.SLOW)
    add("export")

    assert worker.claim() == []
    assert worker.finish() == ["export"]


def test_short_jobs_keep_the_first_slot_that_comes_free(new_worker):
    add("backfill", 10)
    worker = new_worker()
    add("mail", 5)

    assert worker.finish(seconds=60) == ["mail"]
    assert [worker.finish("mail") for _ in range(5)] == [["mail"]] * 4 + [["backfill"]]


def test_later_long_jobs_get_half_the_slots(connection, new_worker):
    worker = new_worker(prefetch=True)
    worker.learn(mail=0.005)
    add_many(connection, "mail", 500)
    add("backfill", 10)
    worker.database_worker.claimer.prefer("default")
    for _ in range(5):
        worker.database_worker.in_flight.remove(
            a for a in worker.database_worker.in_flight.all() if a.job.job_name == "mail"
        )
        worker.claim()
        worker.clock.now += 1

    assert worker.count()["backfill"] == 2
    assert worker.count()["mail"] > 2


@pytest.fixture
def prefetching(connection, new_worker):
    """Return a function that makes a worker whose pool has fast jobs waiting, and no room."""

    def prefetching(priority=0, **options):
        worker = new_worker(prefetch=True, **options)
        worker.learn(backfill=0.05, mail=0.05)
        add("backfill", 10, priority=priority)
        add("backfill", 20)
        worker.database_worker.claimer.prefer("default")
        worker.claim(1)
        # The pool keeps moving.
        worker.database_worker.in_flight.remove(worker.database_worker.in_flight.all()[:1])
        worker._capacity.loads["threads"].last_progress_at = inf
        return worker

    return prefetching


@pytest.mark.parametrize(("priority", "is_express"), [(0, True), (1, False)])
def test_a_fast_job_goes_ahead_of_the_prefetched_ones_of_its_priority(
    prefetching, priority, is_express
):
    worker = prefetching(priority)
    first, _ = add("mail", 2)
    worker.claim()

    assert worker.express == [first] * is_express


@pytest.mark.parametrize("spare", [False, True])
def test_a_chain_behind_a_backlog_waits_for_only_one_search(
    prefetching, declare, monkeypatch, spare
):
    worker = prefetching(spare=spare)
    mail = declare(name="mail")(noop)
    last = mail.enqueue()
    for _ in range(3):
        last = mail.using(after=last).enqueue()
    monkeypatch.setattr(by_name, "SEARCH_EVERY", 0.4)
    assert worker.claim(1) == ["mail"]

    monkeypatch.setattr(
        worker.database_worker.in_flight, "times_out", lambda holds, timeout: not timeout
    )

    assert [worker.finish("mail", 0.05, pause=0) for _ in range(3)] == [["mail"]] * 3


def test_a_real_worker_runs_a_job_while_all_threads_are_taken(connection):
    has_mailed, all_taken, registry = threading.Event(), threading.Barrier(5), Registry()

    def backfill():
        all_taken.wait(60)
        has_mailed.wait(120)

    def mail():
        has_mailed.set()

    registry.add(JobDefinition(name="backfill", function=backfill))
    registry.add(JobDefinition(name="mail", function=mail))
    add("backfill", 4)
    worker = Worker(options_of(is_concurrency_default=True, prefetch=True), registry)
    with ThreadPoolExecutor(1) as executor:
        executor.submit(worker.run)
        try:
            all_taken.wait(60)
            add("mail", queue_name="urgent")
            assert has_mailed.wait(60)
        finally:
            has_mailed.set()
            worker.stop()


def test_jobs_start_in_order_with_one_thread(new_worker):
    ids = add("backfill", 7) + add("mail")
    worker = new_worker(concurrency=1)
    for _ in ids:
        worker.finish()

    assert [job.id for job in worker.started] == ids


def test_one_thread_keeps_the_order_across_pools(full_processes):
    add("mail")

    assert full_processes(concurrency=1).count() == {"resize": 1}


def test_two_backlogs_share_the_slots_and_each_keeps_its_order(new_worker):
    ids = {name: add(name, 12) for name in ("backfill", "mail")}
    worker = new_worker()
    for _ in range(8):
        worker.finish("backfill")

    assert worker.count() == {"backfill": 2, "mail": 2}
    for name, expected in ids.items():
        started = [job.id for job in worker.started if job.job_name == name]
        assert started == expected[: len(started)]


def test_more_names_than_slots_take_turns(new_worker):
    names = [f"other{number}" for number in range(12)]
    for name in names:
        add(name, 8)
    worker = new_worker()

    started = [name for _ in range(24) for name in worker.finish(seconds=0.5)]

    assert Counter(started) == dict.fromkeys(names, 2)


def test_a_crowd_of_tenants_gets_every_other_claim_in_order(new_worker):
    for name in ("backfill", "mail"):
        for tenant in range(by_name.CROWD + 1):
            add(name, 3, tenant_id=tenant)
    worker = new_worker()
    worker.learn(backfill=1000)

    assert [worker.finish("backfill") for _ in range(4)] == [["mail"], ["backfill"]] * 2


def test_no_job_overtakes_a_higher_priority(new_worker):
    add("backfill", 10, priority=1)
    add("mail")
    worker = new_worker(spare=True)
    worker.finish()

    assert worker.count() == {"backfill": 4}


def test_a_job_that_overtakes_brings_no_lower_priority_along(new_worker):
    add("backfill", 10, priority=1)
    add("mail", priority=1)
    add("mail")
    worker = new_worker()
    worker.database_worker.in_flight.remove(worker.database_worker.in_flight.all())

    assert Counter(worker.claim()) == {"mail": 1, "backfill": 3}


@pytest.mark.parametrize(("queue", "started"), [("first", ["mail"]), ("last", [])])
def test_the_spare_thread_follows_a_strict_order(new_worker, queue, started):
    add("backfill", 6)
    worker = new_worker(spare=True, is_strict=True, queues={"first": 1, "default": 1, "last": 1})
    add("mail", queue_name=queue)

    assert worker.claim() == started


@pytest.mark.parametrize(("is_strict", "expected"), [(True, {0}), (False, {1, 2, 3})])
def test_queues_keep_their_order_or_weights(full_processes, is_strict, expected):
    worker = full_processes(is_strict=is_strict, queues={"default": 1, "a": 3, "b": 1})
    add("mail", 14, queue_name="a")
    worker.claim()
    add("mail", 8, queue_name="b")
    for _ in range(8):
        worker.finish("mail")

    assert [job.queue_name for job in worker.started].count("b") in expected


def test_tenants_keep_their_shares(full_processes):
    worker = full_processes()
    for tenant, weight in {1: 10, 2: 30}.items():
        TenantConfig.objects.create(tenant_id=tenant, quota_weight=weight)
        add("mail", 12, tenant_id=tenant)
    worker.claim()
    for _ in range(8):
        worker.finish("mail")

    assert worker.count("tenant_id") == {0: 1, 1: 1, 2: 3}


def test_searches_reach_every_tenant(full_processes):
    worker = full_processes()
    for tenant in range(by_name.MAX_TENANTS):
        add("resize", tenant_id=tenant)
    add("mail", tenant_id=1000)

    assert worker.claim() == ["mail"]


def test_a_cap_holds_beside_a_full_pool(full_processes):
    TenantConfig.objects.create(tenant_id=0, max_concurrent_jobs=3)
    add("mail", 5)
    worker = full_processes()

    assert worker.count() == {"resize": 1, "mail": 2}
    assert worker.finish("mail") == ["mail"]


def test_names_share_the_slots_under_a_cap(new_worker):
    TenantConfig.objects.create(tenant_id=0, max_concurrent_jobs=2)
    add("backfill", 6)
    add("mail")
    worker = new_worker(spare=True)

    assert worker.count() == {"backfill": 2}
    assert worker.finish() == ["mail"]


def test_a_cap_holds_when_several_names_get_slots_at_once(new_worker):
    TenantConfig.objects.create(tenant_id=0, max_concurrent_jobs=2)
    for name in ("backfill", "mail", "export"):
        add(name, 6)
    worker = new_worker()
    for attempt in worker.database_worker.in_flight.all():
        worker.database_worker.finisher.submit(attempt, Success(*attempt.key, None))
    worker.database_worker.finisher.take_step()
    worker.clock.now += 1

    assert len(set(worker.claim())) == worker.count().total() == 2


def test_a_limit_holds_and_its_jobs_do_not_hold_up_others(full_processes):
    worker = full_processes()
    add("limited", 8)
    add("mail")

    assert worker.claim(8) == ["limited", "mail"]


def test_no_job_overtakes_its_group(new_worker, declare):
    add("backfill", 4)
    for name in ("backfill", "mail"):
        declare(name=name)(noop).using(group="one").enqueue()

    assert new_worker(spare=True).count() == {"backfill": 4}
    assert ActiveJob.objects.get(job_name="mail").status == "blocked"


def test_paused_expired_and_locked_jobs_are_left(full_processes, connection):
    worker = full_processes()
    QueueConfig.objects.create(queue_name="paused", paused=True)
    add("mail", queue_name="paused")
    add("mail", expires_at=server_now() - timedelta(seconds=1))
    locked = pending_job(job_name="mail", tenant_id=1)
    free = add("mail", queue_name="other")
    with connection.transaction():
        connection.execute("SELECT FROM jobs_active WHERE id = %s FOR UPDATE", [locked.id])
        worker.claim()

    assert [job.id for job in worker.started[1:]] == free


def test_a_drained_worker_takes_nothing(full_processes):
    worker = full_processes()
    worker._set_draining(worker.database_worker, True)
    add("mail")

    assert worker.claim() == []


def test_spare_threads_count_as_connections():
    with_spare, without = (
        connections_needed(options_of(is_concurrency_default=one), Registry(), maintains=False)
        for one in (True, False)
    )

    assert with_spare == without + 3


def test_a_concurrency_from_celery_is_a_maximum_too():
    app = Celery(set_as_current=False, fixups=[])
    app.conf.update(worker_pool="threads", worker_concurrency=3)

    options = CeleryExtension(app).adapt(options_of(is_concurrency_default=True))

    assert options.count_spare_threads(Registry()) == 0


def test_one_stuck_handler_in_the_spare_thread_does_not_stop_the_worker():
    worker = Worker(options_of(is_concurrency_default=True), mixed_registry())
    pools = worker._pools._pools
    pools[SPARE]._abandoned.add(1)
    StuckHandlers(pools, worker.stop, worker.stop)._report_if_mostly_stuck(pools[SPARE])

    assert not worker.is_stopping


def count_searches(worker):
    query = (
        "SELECT sum(generic_plans + custom_plans) FROM pg_prepared_statements "
        "WHERE statement ~ 'pgjobs (list_next_jobs|poll_queues)'"
    )
    return worker.database_worker.claimer._session.connection.execute(query).fetchone()[0]


def test_a_worker_searches_only_while_it_is_behind(new_worker, settings):
    # A worker that has missed a poll assumes that it is behind.
    settings.PGJOBS = {"POLL_INTERVAL": timedelta(seconds=30)}
    add("backfill", 5)
    worker = new_worker(spare=True)
    for _ in range(5):
        worker.finish()
    searches = count_searches(worker)
    for _ in range(3):
        add("mail")
        worker.clock.now += 1
        worker.database_worker.claimer.note_notified("default")
        assert worker.claim(1) == ["mail"]

    assert count_searches(worker) == searches > 0


def test_the_cost_does_not_grow_with_a_backlog_or_its_dead_rows(connection, held_vacuum):
    add_many(connection, "backfill", 4000)
    connection.execute("DELETE FROM jobs_active")
    add_many(connection, "backfill", 4000)
    add("mail")
    held_vacuum()
    params = {"queues": ["default"], "after_tenants": [-1], "walked": 100, "default_weight": 1}
    params |= {"queue": "default", "worker_id": "a", "lease": timedelta(minutes=1)}
    params["picks"] = '[{"tenant_id": 0, "names": ["mail", "backfill"], "jobs": 2}]'
    for name in ("list_next_jobs", "claim_jobs_by_name"):
        query = f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement(f'claim/{name}')}"
        # The first run also reads the catalog.
        for _ in range(2):
            with connection.transaction(force_rollback=True):
                connection.execute("SET LOCAL enable_seqscan = off; SET LOCAL jit = off")
                plan = connection.execute(query, params).fetchone()[0][0]["Plan"]

        assert plan["Actual Rows"] == 2
        assert plan["Shared Hit Blocks"] + plan["Shared Read Blocks"] < 100


def test_a_job_that_overtakes_frees_a_slot_under_its_cap(full_processes):
    worker = full_processes()
    TenantConfig.objects.create(tenant_id=7, max_concurrent_jobs=1)
    add("mail", tenant_id=7)

    assert worker.claim() == ["mail"]
    assert worker.started[-1].is_capped


def test_only_one_job_at_a_time_goes_ahead_of_the_prefetched_ones(prefetching):
    worker = prefetching()
    worker.learn(export=0.001, report=0.001)
    worker.learn(backfill=0.05)
    add("export")
    add("report")

    worker.claim()

    assert len(worker.express) == 1
