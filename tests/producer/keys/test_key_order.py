"""One call takes its keys in order, also when it has to go back to one."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta
from threading import Barrier

import pytest
from django.db import OperationalError, transaction
from django.db import connection as django_connection
from django.db.models import F

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.keys.replacement import STARTS_WITHIN
from django_pgjobs.store.enqueue import key_gate
from django_pgjobs.store.keys.unique_keys import keep_latest
from django_pgjobs.store.operations.administer import limit_lock_wait
from tests.app.jobs import noop
from tests.factories import server_now
from tests.fixtures.database import TIMEOUT, wait_until_blocked
from tests.fixtures.workers import wait_until
from tests.producer.races import start, wait_for_a_waiter
from tests.store import calls

TAKE = "SELECT pgjobs_enqueue(%s, idempotency_key => %s)"


def after_first(name, act):
    """Call ``act`` once, after the first statement of that name."""
    acts = [act]

    def wrapper(execute, sql, params, many, context):
        result = execute(sql, params, many, context)
        if name in sql and acts:
            acts.pop()()
        return result

    return django_connection.execute_wrapper(wrapper)


def before_first(name, act):
    """Call ``act`` once, before the first statement of that name."""
    acts = [act]

    def wrapper(execute, sql, *rest):
        if name in sql and acts:
            acts.pop()()
        return execute(sql, *rest)

    return django_connection.execute_wrapper(wrapper)


@pytest.mark.parametrize("replace", [False, True])
def test_higher_keys_are_released_before_a_lower_one_is_awaited(connect, background, replace):
    """Key 1 is freed and taken by another transaction, which then waits for key 2."""
    observer, other = connect(), connect()
    noop.using(unique_key="1").enqueue()
    futures = []

    def take_both():
        with other.transaction():
            other.execute(TAKE, [noop.name, "1"])
            other.execute(TAKE, [noop.name, "2"])

    def cross():
        calls.complete(observer, *calls.claim_jobs(observer).jobs)
        futures.append(background(take_both))
        wait_until_blocked(observer, other)

    with after_first("enqueue_jobs", cross):
        jobs = enqueue_many(noop.using(unique_key=key, replace=replace).prepare() for key in "321")

    futures[0].result(TIMEOUT)
    ids = dict(ActiveJob.objects.values_list("idempotency_key", "id"))
    assert [job.id for job in jobs] == [ids[key] for key in "321"]


def test_jobs_keep_the_given_order_when_their_keys_are_split(connection):
    noop.using(unique_key="b").enqueue()

    def finish():
        calls.complete(connection, *calls.claim_jobs(connection).jobs)

    with after_first("enqueue_jobs", finish):
        jobs = enqueue_many(noop.using(unique_key=key).prepare() for key in ["c", None, "b", "a"])

    assert [job.created for job in jobs] == [True] * 4
    assert [job.id for job in calls.claim_jobs(connection).jobs] == [job.id for job in jobs]


def test_a_throttled_key_that_was_released_is_taken_in_order(connect, background, declare):
    @declare(unique_by="key", unique_for=timedelta(hours=1))
    def warn(key: int): ...

    observer, other = connect(), connect()
    warn.enqueue(1)
    calls.end(observer, *calls.claim_jobs(observer).jobs, may_retry=False)
    futures = []

    def take_both():
        with other.transaction():
            other.execute("SELECT FROM job_keys WHERE idempotency_key = 'key=1' FOR UPDATE")
            other.execute(
                "INSERT INTO job_keys VALUES (0, %s, 'key=2', 0, now(), now()) "
                "ON CONFLICT DO NOTHING",
                [warn.name],
            )

    def cross():
        futures.append(background(take_both))
        wait_until_blocked(observer, other)

    with after_first("take_keys", cross):
        jobs = enqueue_many([warn.prepare(1), warn.prepare(2)])

    futures[0].result(TIMEOUT)
    assert [job.created for job in jobs] == [True, True]


def test_a_replace_that_saw_the_holder_finish_and_one_that_did_not(connection, background):
    """Both are about to insert. Neither may have the record of the latest job yet."""
    request = noop.using(unique_key="k", replace=True)
    request.enqueue()
    (holder,) = calls.claim_jobs(connection).jobs
    ActiveJob.objects.update(locked_at=F("locked_at") - STARTS_WITHIN)
    both, futures = Barrier(2, timeout=TIMEOUT), []
    is_blocked = "SELECT bool_or(%s = ANY (pg_blocking_pids(pid))) FROM pg_stat_activity"

    def replace_later():
        django_connection.ensure_connection()
        with closing(django_connection), before_first("enqueue_job ", pause):
            return request.enqueue()

    def pause():
        both.wait()
        both.wait()

    def finish():
        calls.complete(connection, holder)
        futures.append(background(replace_later))
        both.wait()

    def let_it_insert():
        both.wait()
        pid = django_connection.connection.info.backend_pid
        wait_until(
            lambda: futures[0].done() or connection.execute(is_blocked, [pid]).fetchone()[0],
            "the other call has inserted its job",
        )

    with after_first("find_duplicates", finish), before_first("enqueue_job ", let_it_insert):
        job = request.enqueue()

    assert job.id == futures[0].result(TIMEOUT).id == ActiveJob.objects.get().id
    assert job.outcome == "replaced"


def test_higher_keys_are_released_if_the_record_of_a_lower_one_is_locked(connect, background):
    observer, other = connect(), connect()
    prepared = [noop.using(unique_key=key, replace=True).prepare() for key in "12"]
    futures = []

    def take_both():
        with other.transaction(force_rollback=True):
            keep_latest(other, [prepared[0].row], [0])
            other.execute(TAKE, [noop.name, "2"])

    def cross():
        futures.append(background(take_both))
        wait_until_blocked(observer, other)

    # Keeps the test independent of how soon the call gives way on a busy machine.
    other.execute("SET deadlock_timeout = '1min'")
    with after_first("enqueue_jobs", cross):
        jobs = enqueue_many(prepared)

    futures[0].result(TIMEOUT)
    assert [job.created for job in jobs] == [True, True]


def test_replacing_many_jobs_keeps_the_callers_lock_timeout(db):
    with django_connection.cursor() as cursor:
        cursor.execute("SET LOCAL lock_timeout = '7s'")
        enqueue_many(noop.using(unique_key=key, replace=True).prepare() for key in "12")

        assert cursor.execute("SHOW lock_timeout").fetchone() == ("7s",)


@pytest.fixture
def cross(connection, background):
    """Return a function that runs ``other`` until it waits for ``first``, and then ``second``."""

    def request(call):
        with closing(django_connection), transaction.atomic():
            return call()

    def cross(first, other, second, *, commit=True):
        with transaction.atomic():
            first()
            future = background(request, other)
            wait_for_a_waiter(connection)
            second()
            transaction.set_rollback(not commit)
        return future.result(TIMEOUT)

    return cross


def test_records_are_locked_in_the_order_of_their_keys_and_not_of_their_hashes(cross):
    jobs = [noop.using(unique_key=key, replace=True).prepare() for key in "123456"]
    assert min(jobs, key=lambda job: key_gate(job.row)) is not jobs[0]

    cross(
        lambda: keep_latest(django_connection, [jobs[0].row], [0]),
        lambda: keep_latest(django_connection, [job.row for job in jobs], [0] * 6),
        lambda: enqueue_many(jobs),
    )

    assert ActiveJob.objects.count() == 6


def test_a_free_key_is_not_held_while_its_record_is_awaited(connection, cross):
    request = noop.using(unique_key="k", replace=True)
    request.enqueue()
    running = start(connection)

    def add():
        request.enqueue()
        calls.complete(connection, running)

    assert cross(add, request.enqueue, request.enqueue).id == ActiveJob.objects.get().id


def test_a_batch_takes_the_key_of_a_callback_in_order_with_those_of_its_members(cross, declare):
    @declare(unique_by="key", unique_for="1h")
    def warn(key: int): ...

    batch = cross(
        lambda: warn.enqueue(1),
        lambda: enqueue_batch([warn.prepare(2), noop.prepare()], always=warn.prepare(1)),
        lambda: warn.enqueue(2),
    )

    assert (batch.progress().unfinished, ActiveJob.objects.count()) == (2, 3)


@pytest.mark.parametrize("keys", [(1, 2), (2, 1)])
def test_nothing_is_held_while_a_snapshot_waits_for_a_job_with_parents(cross, declare, keys):
    @declare(unique_by="key")
    def pay(key: int): ...

    dependent, correction = pay.using(after=noop.enqueue()), pay.using(replace=True)

    def correct():
        with django_connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        return enqueue_many([dependent.prepare(3), *map(correction.prepare, keys)])

    jobs = cross(
        lambda: dependent.enqueue(keys[0]),
        correct,
        lambda: enqueue_many([dependent.prepare(keys[1]), dependent.prepare(3)]),
        commit=False,
    )

    assert all(job.created for job in jobs)


def test_the_commit_hook_releases_its_job_to_wait_for_the_key(connect, background):
    observer, other = connect(), connect(autocommit=False)
    request = noop.using(unique_key="k", replace=True)
    request.enqueue()
    running, waiting = start(observer), django_connection.connection

    def lock_it():
        with closing(other):
            wait_until_blocked(observer, waiting)
            other.execute("SELECT FROM jobs_active FOR UPDATE")

    with transaction.atomic():
        job = request.enqueue()
        calls.complete(observer, running)
        other.execute(TAKE, [noop.name, "k"])
        future = background(lock_it)

    future.result(TIMEOUT)
    assert ActiveJob.objects.get(idempotency_key="k").id == job.id


def test_a_resubmitted_batch_does_not_wait_for_a_replace_of_its_callback(connection):
    member, callback = (noop.using(unique_key=key).prepare() for key in "21")
    enqueue_batch([member], always=callback)

    with connection.transaction(), transaction.atomic():
        connection.execute("UPDATE jobs_active SET payload = '{}' WHERE status = 'blocked'")
        limit_lock_wait(django_connection, timeout="1s")
        enqueue_batch([member], always=callback)

    assert ActiveJob.objects.count() == 2


def test_a_locked_record_is_awaited_for_the_callers_lock_timeout(connection):
    job = noop.using(unique_key="k", replace=True).prepare()

    with connection.transaction(), transaction.atomic():
        keep_latest(connection, [job.row], [0])
        limit_lock_wait(django_connection, timeout="50ms")
        with pytest.raises(OperationalError, match="lock timeout"):
            enqueue_many([job])


def test_jobs_keep_their_times_when_a_call_is_split(db, monkeypatch):
    monkeypatch.setattr("django_pgjobs.producer.keys.key_order.MAX_JOBS_PER_INSERT", 1)
    tomorrow = server_now() + timedelta(days=1)

    enqueue_many(
        [
            noop.using(unique_key="b", delay="2d").prepare(),
            noop.using(unique_key="a", at=tomorrow).prepare(),
        ]
    )

    delayed, timed = ActiveJob.objects.order_by("id")
    assert delayed.scheduled_at > timed.scheduled_at == tomorrow
