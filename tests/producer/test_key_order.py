"""One call takes its keys in order, also when it has to go back to one."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta
from threading import Barrier

import pytest
from django.db import connection as django_connection
from django.db.models import F

from django_pgjobs import enqueue_many
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.replacement import STARTS_WITHIN
from django_pgjobs.store.keys import keep_latest
from tests.app.jobs import noop
from tests.fix_database import TIMEOUT, wait_until_blocked
from tests.fix_workers import wait_until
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
    noop.using(idempotency_key="1").enqueue()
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
        jobs = enqueue_many(
            noop.using(idempotency_key=key, replace=replace).prepare() for key in "321"
        )

    futures[0].result(TIMEOUT)
    ids = dict(ActiveJob.objects.values_list("idempotency_key", "id"))
    assert [job.id for job in jobs] == [ids[key] for key in "321"]


def test_jobs_keep_the_given_order_when_their_keys_are_split(connection):
    noop.using(idempotency_key="b").enqueue()

    def finish():
        calls.complete(connection, *calls.claim_jobs(connection).jobs)

    with after_first("enqueue_jobs", finish):
        jobs = enqueue_many(
            noop.using(idempotency_key=key).prepare() for key in ["c", None, "b", "a"]
        )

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
    request = noop.using(idempotency_key="k", replace=True)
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
    prepared = [noop.using(idempotency_key=key, replace=True).prepare() for key in "12"]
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
        enqueue_many(noop.using(idempotency_key=key, replace=True).prepare() for key in "12")

        assert cursor.execute("SHOW lock_timeout").fetchone() == ("7s",)
