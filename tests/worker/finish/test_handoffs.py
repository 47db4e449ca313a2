"""A job's success claims and admits the next job in its own transaction, or else does neither."""

from __future__ import annotations

from unittest.mock import patch

import psycopg
import pytest

from django_pgjobs import Limit
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt, TenantConfig
from django_pgjobs.store.gates.admission import lock_gates_call
from django_pgjobs.store.sql import statement
from django_pgjobs.worker.finish import handoffs
from tests.app.jobs import noop
from tests.factories import PausedQueueFactory, pending_jobs, query_value
from tests.worker.stepped import options_of, stepped_worker
from tests.worker.turns import registry_of

__all__ = ["stepped_worker"]

ONE = Limit("one", concurrency=1)

KINDS = pytest.mark.parametrize("kind", ["group", "limit", "chain"])


@pytest.fixture
def begin(stepped_worker):
    """Enqueue jobs of a kind, and run the first. Return the worker, the second, and all ids."""

    def begin(kind="group", *, jobs=4, concurrency=4, limit=ONE, **using):
        if kind == "group":
            using["group"] = "one"
        handles = []
        for _ in range(jobs):
            after = {"after": handles[-1]} if kind == "chain" and handles else {}
            handles.append(noop.using(**using, **after).enqueue())
        registry = registry_of(limits=(limit,) if kind == "limit" else ())
        worker = stepped_worker(options_of(concurrency=concurrency), registry)
        (first,) = worker.claim(steps=6)
        worker.finish(first)
        (second,) = worker.claim(steps=6)
        return worker, second, [handle.id for handle in handles]

    return begin


def ids_of(status):
    return sorted(ActiveJob.objects.filter(status=status).values_list("id", flat=True))


def started(worker):
    return [attempt.job.id for attempt in worker.claim(steps=4)]


@pytest.mark.quick
@KINDS
def test_the_next_job_is_claimed_with_the_success(begin, kind):
    worker, second, ids = begin(kind)

    worker.finish(second)

    assert (ids_of("running"), ids_of("blocked")) == ([ids[2]], [ids[3]])
    assert started(worker) == [ids[2]]


@KINDS
def test_the_commit_is_durable(begin, kind, connection):
    worker, second, _ = begin(kind)
    finisher = worker.database_worker.finisher._session.connection
    seen = []
    finisher.add_notice_handler(lambda notice: seen.append(notice.message_primary))
    connection.execute("""
        CREATE FUNCTION report_commit() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN RAISE NOTICE '%', current_setting('synchronous_commit'); RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER report_commit AFTER DELETE ON jobs_active
        INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION report_commit()
    """)
    try:
        worker.finish(second)
    finally:
        connection.execute("DROP FUNCTION report_commit CASCADE")

    assert (seen, len(ids_of("running"))) == (["on"], 1)


@pytest.mark.parametrize("kind", ["group", "limit"])
def test_a_handed_job_keeps_the_gate_closed_for_other_workers(begin, stepped_worker, kind):
    worker, second, ids = begin(kind)
    worker.finish(second)
    ActiveJob.objects.filter(id=ids[3]).update(status="pending", held_by=None)
    other = stepped_worker(options_of(), registry_of(limits=(ONE,) if kind == "limit" else ()))

    assert (started(other), ids_of("blocked")) == ([], [ids[3]])


def test_a_full_worker_leaves_the_slot_to_the_claimer(begin):
    worker, second, ids = begin("chain", concurrency=1)
    worker.database_worker._handoffs.is_claimer_idle = True

    with patch.object(handoffs, "hand_off", wraps=handoffs.hand_off) as hand_off:
        worker.finish(second)

    assert not hand_off.called
    assert ids_of("pending") == [ids[2]]


def test_a_worker_with_a_backlog_leaves_the_slot_to_the_claimer(begin):
    worker, second, ids = begin(concurrency=3)
    backlog = [job.id for job in pending_jobs(4, job_name="tests.other", tenant_id=0)]
    plain, _ = worker.claim()
    worker.finish(plain)

    worker.finish(second)

    assert ids_of("pending") == [ids[2], *backlog[2:]]


def test_another_waiting_tenant_leaves_the_choice_to_a_fair_claim(begin):
    worker, second, ids = begin(tenant=1)
    other = noop.using(tenant=2).enqueue()

    worker.finish(second)

    assert ids_of("pending") == [ids[2], other.id]
    assert sorted(started(worker)) == [ids[2], other.id]


def test_a_capped_tenants_slot_is_left_to_the_claimer(begin):
    TenantConfig.objects.create(tenant_id=1, max_concurrent_jobs=9)
    worker, second, ids = begin(tenant=1)

    worker.finish(second)

    assert ids_of("pending") == [ids[2]]


def test_a_paused_queue_gets_no_claim(begin):
    worker, second, ids = begin()
    PausedQueueFactory(queue_name="default")

    worker.finish(second)

    assert (ids_of("pending"), started(worker)) == ([ids[2]], [])


def test_a_cancelled_parent_hands_nothing_over(begin):
    worker, second, ids = begin("chain", jobs=3)
    ActiveJob.objects.filter(id=ids[1]).update(cancel_requested=True)

    worker.finish(second)

    assert started(worker) == []
    assert CompletedJob.objects.get(id=ids[2]).status == "cancelled"


def test_the_other_dependents_are_claimed_as_usual(begin):
    worker, second, ids = begin("chain", jobs=3)
    sibling = noop.using(after=ids[1]).enqueue()

    worker.finish(second)

    assert worker.database_worker.order.woken == {"default"}
    assert started(worker) == [ids[2], sibling.id]


def test_a_dependent_with_another_parent_starts_after_that_one(begin):
    parent = noop.using(delay=3600).enqueue()
    worker, second, ids = begin("chain", jobs=2)
    child = noop.using(after=[parent, ids[1]]).enqueue()

    worker.finish(second)
    ActiveJob.objects.filter(id=parent.id).update(status="pending")
    (attempt,) = worker.claim(steps=4)
    worker.finish(attempt)

    assert started(worker) == [child.id]


def test_a_handed_job_pays_its_rate_once(begin):
    worker, second, ids = begin("limit", limit=Limit("one", concurrency=1, per_hour=100))

    worker.finish(second)

    assert started(worker) == [ids[2]]
    assert query_value("SELECT sum(cost) FROM limit_uses") == 3


def test_a_job_whose_cost_has_changed_asks_again(begin):
    worker, second, ids = begin("limit", limit=Limit("one", concurrency=2, cost=2))
    ActiveJob.objects.filter(id=ids[2]).update(held_cost=1)

    worker.finish(second)

    assert started(worker) == [ids[2]]
    query = "SELECT cost FROM job_seats JOIN jobs_active USING (fence_token)"
    assert query_value(query) == 2


def test_a_stopping_worker_makes_no_handoff(begin):
    worker, second, ids = begin()
    worker._stopping.set()

    worker.finish(second)

    assert ids_of("pending") == [ids[2]]


def test_a_worker_that_stops_after_a_handoff_requeues_and_refunds_its_job(begin):
    worker, second, ids = begin("limit", limit=Limit("one", concurrency=1, per_hour=100))
    worker.finish(second)
    worker._stopping.set()

    worker.database_worker.claimer._before_end()

    job = ActiveJob.objects.get(id=ids[2])
    assert (job.status, job.attempt, len(worker.calls)) == ("pending", 0, 2)
    assert query_value("SELECT sum(cost) FROM limit_uses") == 2


def test_a_job_that_has_waited_for_the_claimer_is_claimed_again(begin):
    """Its lease may have expired meanwhile, and another job of its group may be running."""
    worker, second, ids = begin()
    worker.finish(second)
    token = ActiveJob.objects.get(id=ids[2]).fence_token
    worker.clock.now += 2

    (attempt,) = worker.claim(steps=4)

    assert (attempt.job.id, attempt.job.attempt) == (ids[2], 1)
    assert attempt.job.fence_token != token


def test_a_handed_job_is_no_orphan(begin):
    worker, second, ids = begin()
    worker.finish(second)
    claimer = worker.database_worker.claimer
    claimer._orphans.note_error()

    claimer._do_chores()

    assert (worker.calls[-1].job.id, ids_of("running")) == (ids[2], [ids[2]])


def test_a_worker_does_not_count_as_empty_while_it_has_a_handed_job(begin, monkeypatch):
    worker, second, _ = begin(jobs=3)
    claimer, empty = worker.database_worker.claimer, []
    monkeypatch.setattr(claimer, "_on_empty", lambda: empty.append(True))
    monkeypatch.setattr(claimer, "_do_chores", lambda: worker.finish(second))

    worker.claim()

    assert (empty, len(ids_of("running"))) == ([], 1)


def test_a_locked_gate_does_not_delay_the_success(begin, connection):
    worker, second, ids = begin()
    name, params = lock_gates_call(["group 0/one"], "1s")

    with connection.transaction():
        connection.execute(statement(name), params)
        worker.finish(second)

    assert CompletedJob.objects.get(id=ids[1]).status == "completed"
    assert started(worker) == [ids[2]]


@KINDS
def test_a_handoff_whose_response_is_lost_costs_no_attempt(begin, monkeypatch, kind):
    worker, second, ids = begin(kind)
    hand_off = handoffs.hand_off

    def lose_response(connection, *args, **options):
        hand_off(connection, *args, **options)
        connection.close()
        raise psycopg.OperationalError

    monkeypatch.setattr(handoffs, "hand_off", lose_response)
    with pytest.raises(psycopg.OperationalError):
        worker.finish(second)
    worker.database_worker.finisher.take_step()
    worker.clock.now += 2
    (attempt,) = worker.claim(steps=4)

    assert (attempt.job.id, attempt.job.attempt) == (ids[2], 1)
    assert CompletedJob.objects.get(id=ids[1]).status == "completed"
    assert not JobAttempt.objects.filter(outcome="lost").exists()


def test_prefetching_grows_only_after_several_slow_small_claims(stepped_worker):
    worker = stepped_worker(options_of(prefetch=True), registry_of())
    load = worker._capacity.loads["threads"]
    load.run_time.note(0.04)

    def room_after(seconds, *, claims, jobs=4):
        for _ in range(claims):
            worker._capacity.note_claim_time(seconds, jobs=jobs)
        return load.room

    assert room_after(0.025, claims=9, jobs=500) == 4 + 7
    assert room_after(0.025, claims=9) == 4 + 20
    assert room_after(5.0, claims=9) == 4 + 25
    assert room_after(0.001, claims=1) == 4 + 7
