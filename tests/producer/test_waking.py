"""Producers notify idle workers, and no others."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from time import monotonic

import pytest
from django.db import IntegrityError, connections, transaction
from django.test.utils import CaptureQueriesContext

from django_pgjobs import enqueue_many, job
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.waking import (
    AWAKE_CACHE_TTL,
    awake,
    is_due_before_poll,
    should_wake_for,
)
from django_pgjobs.testing import run_jobs
from tests.factories import completed_job
from tests.producer.notifications import add_worker, listen, notified

__all__ = ["listen"]


@job(name="tests.waking.noop")
def noop():
    pass


@pytest.fixture(autouse=True)
def ask_again():
    awake.forget()
    yield
    awake.forget()


def test_one_job_wakes_one_of_many_sleeping_workers(listen):
    heard = listen("a", "b", "c")

    noop.enqueue()

    assert len(heard()) == 1


def test_a_worker_is_woken_when_the_transaction_commits(listen):
    heard = listen("a")

    with transaction.atomic():
        noop.enqueue()
        assert heard() == []

    assert heard() == ["channel_a"]


def test_a_transaction_that_rolls_back_wakes_nobody(listen):
    heard = listen("a")

    with transaction.atomic():
        noop.enqueue()
        transaction.set_rollback(True)

    assert heard() == []


def test_a_bulk_insert_wakes_as_many_workers_as_have_something_to_do(listen, settings):
    settings.PGJOBS = {"CONCURRENCY": 10}
    heard = listen("a", "b", "c", "d")

    enqueue_many(noop.prepare() for _ in range(25))

    assert len(set(heard())) == 3


def test_busy_workers_are_not_notified(listen, connection):
    heard = listen()
    add_worker(connection, "busy", idle=False)
    connection.execute("LISTEN channel_busy")

    noop.enqueue()

    assert heard() == []
    assert notified(connection) == []


def test_workers_of_other_queues_are_not_notified(listen):
    heard = listen("a")

    noop.using(queue="other").enqueue()

    assert heard() == []


def test_while_nobody_sleeps_an_enqueue_is_one_query(tables, django_assert_num_queries):
    noop.enqueue()

    with django_assert_num_queries(1):
        noop.enqueue()


def test_an_enqueue_that_notifies_is_one_query_too(listen, django_assert_num_queries):
    heard = listen("a")

    with django_assert_num_queries(1):
        first = noop.enqueue()

    assert heard() == ["channel_a"]
    assert list(ActiveJob.objects.values_list("id", flat=True)) == [first.id]


@pytest.mark.parametrize("options", [{}, {"unique_key": "k"}, {"priority": 5}], ids=str)
def test_it_is_one_query_in_a_transaction_too(listen, django_assert_num_queries, options):
    heard = listen("a")

    with transaction.atomic(), django_assert_num_queries(1):
        noop.using(**options).enqueue()

    assert heard() == ["channel_a"]


def test_it_is_one_query_with_server_side_binding_too(jobs_alias, django_assert_num_queries):
    connections[jobs_alias].settings_dict["OPTIONS"] = {"server_side_binding": True}

    with django_assert_num_queries(1, connection=connections[jobs_alias]):
        job_id = noop.enqueue().id

    assert ActiveJob.objects.get().id == job_id


# Once in a transaction


class Undo(Exception):
    """Rolls a block back."""


def looks(queries: CaptureQueriesContext) -> int:
    """Return how many of the queries looked for idle workers."""
    return sum("wake" in query["sql"] for query in queries.captured_queries)


def test_a_transaction_checks_each_queue_once(listen):
    heard = listen("a", "b", "c")
    heard_other = listen("d", queue="other")

    with transaction.atomic(), CaptureQueriesContext(connections["default"]) as queries:
        for _ in range(3):
            noop.enqueue()
            noop.using(queue="other").enqueue()

    assert looks(queries) == 2
    notified = heard() + heard_other()
    assert len(notified) == 2
    assert "channel_d" in notified


def test_a_savepoint_that_is_released_keeps_its_notification(listen):
    heard = listen("a")

    with transaction.atomic(), CaptureQueriesContext(connections["default"]) as queries:
        with transaction.atomic():
            noop.enqueue()
        noop.enqueue()

    assert looks(queries) == 1
    assert heard() == ["channel_a"]


def in_a_savepoint():
    with suppress(Undo), transaction.atomic():
        noop.enqueue()
        raise Undo


def in_a_released_savepoint_of_another():
    with suppress(Undo), transaction.atomic():
        with transaction.atomic():
            noop.enqueue()
        raise Undo


def in_a_savepoint_without_a_block():
    # Django 6.1 renamed it.
    create = getattr(transaction, "savepoint_create", None) or transaction.savepoint
    savepoint = create()
    noop.enqueue()
    transaction.savepoint_rollback(savepoint)


def in_a_savepoint_that_an_error_ends():
    with suppress(IntegrityError), transaction.atomic():
        noop.enqueue()
        ActiveJob.objects.update(max_attempts=0)


@pytest.mark.parametrize(
    "undo",
    [
        in_a_savepoint,
        in_a_released_savepoint_of_another,
        in_a_savepoint_without_a_block,
        in_a_savepoint_that_an_error_ends,
    ],
)
def test_a_notification_rolled_back_with_a_savepoint_is_sent_again(listen, undo):
    heard = listen("a")

    with transaction.atomic():
        undo()
        kept = noop.enqueue()

    assert heard() == ["channel_a"]
    assert ActiveJob.objects.get().id == kept.id


def test_what_came_before_the_savepoint_is_kept(listen):
    heard = listen("a")

    with transaction.atomic():
        noop.enqueue()
        in_a_savepoint()

    assert heard() == ["channel_a"]


@transaction.atomic
def enqueue_in_a_decorated_function(*, fails=False):
    noop.enqueue()
    if fails:
        raise Undo


def enqueue_without_autocommit():
    transaction.set_autocommit(False)
    try:
        for _ in range(2):
            with transaction.atomic():
                noop.enqueue()
            transaction.commit()
    finally:
        transaction.rollback()
        transaction.set_autocommit(True)


def test_each_transaction_checks_for_idle_workers(listen):
    heard = listen("a")

    enqueue_in_a_decorated_function()
    enqueue_in_a_decorated_function()
    with suppress(Undo):
        enqueue_in_a_decorated_function(fails=True)
    enqueue_in_a_decorated_function()

    assert heard() == ["channel_a"] * 3


def test_each_manually_managed_transaction_checks_for_idle_workers(listen):
    heard = listen("a")

    enqueue_without_autocommit()

    assert heard() == ["channel_a"] * 2


def test_a_bulk_insert_wakes_its_workers_after_a_single_job(listen, settings):
    settings.PGJOBS = {"CONCURRENCY": 10}
    heard = listen("a", "b", "c")

    with transaction.atomic():
        noop.enqueue()
        enqueue_many(noop.prepare() for _ in range(25))

    assert len(set(heard())) == 3


def test_the_no_idle_worker_cache_expires_from_the_time_of_the_query():
    awake.note("default", "default", since=monotonic())
    awake.note("default", "waited", since=monotonic() - AWAKE_CACHE_TTL)

    assert awake.are_awake("default", "default")
    assert not awake.are_awake("default", "waited")


# Jobs that wake nobody


def test_a_job_that_is_rejected_wakes_nobody(listen, connection):
    heard = listen("a")
    connection.execute("ALTER TABLE jobs_active ADD CONSTRAINT refused CHECK (priority < 7)")

    try:
        with pytest.raises(IntegrityError, match="refused"):
            noop.using(priority=7).enqueue()
    finally:
        connection.execute("ALTER TABLE jobs_active DROP CONSTRAINT refused")

    assert heard() == []
    assert not ActiveJob.objects.exists()


def test_without_listening_an_enqueue_is_one_query(tables, settings, django_assert_num_queries):
    settings.PGJOBS = {"LISTEN": False}

    with django_assert_num_queries(1):
        noop.enqueue()


def test_a_job_that_is_due_later_wakes_nobody(listen):
    heard = listen("a")

    noop.using(delay=timedelta(hours=1)).enqueue()

    assert heard() == []


def test_a_job_that_is_due_before_the_next_poll_wakes_a_worker(listen):
    heard = listen("a")

    noop.using(delay=timedelta(milliseconds=100)).enqueue()

    assert heard() == ["channel_a"]


def test_a_key_that_is_taken_wakes_nobody(listen):
    noop.using(unique_key="k").enqueue()
    awake.forget()
    heard = listen("a")

    noop.using(unique_key="k").enqueue()

    assert heard() == []


def test_an_unresponsive_worker_is_not_woken_instead_of_a_live_one(listen, connection):
    heard = listen("a", "dead")
    connection.execute(
        "UPDATE job_workers SET heartbeat_at = now() - interval '1 hour' WHERE worker_id = 'dead'"
    )

    for _ in range(5):
        noop.enqueue()

    assert set(heard()) == {"channel_a"}


def test_a_job_with_a_time_or_a_delay_of_one_poll_is_due_soon():
    interval = timedelta(seconds=5)

    for request in (noop.using(at="2020-01-01T00:00Z"), noop.using(delay=interval)):
        assert is_due_before_poll(request.prepare().row, interval)


def test_a_cache_entry_from_a_frozen_clock_is_ignored():
    awake.note("default", "default", since=monotonic() + 10**9)

    assert should_wake_for(connections["default"], noop.prepare().row)


def test_a_bulk_insert_wakes_each_queue_that_has_a_job_to_start(listen):
    parent = noop.using(delay="1h").enqueue()
    for name in "abcd":
        heard = listen(name, queue=name)
    awake.note("default", "default", since=monotonic())

    requests = [
        noop,
        noop.using(queue="a"),
        noop.using(queue="b"),
        noop.using(queue="c", delay="1h"),
        noop.using(queue="d", after=parent),
    ]
    enqueue_many(request.prepare() for request in requests)

    assert heard() == ["channel_a", "channel_b"]


@pytest.mark.parametrize("listens", [True, False])
def test_new_replaced_and_unblocked_jobs_wake_a_worker_if_workers_listen(
    listen, settings, listens
):
    settings.PGJOBS = {"LISTEN": listens}
    heard = listen("a")
    keyed = noop.using(unique_key="k")

    for request in (keyed, keyed.using(replace=True), noop.using(after=completed_job().id)):
        request.enqueue()
        assert heard() == ["channel_a"] * listens


def test_a_message_wakes_a_worker_for_the_job_that_it_resumes(listen, declare):
    @declare
    def order(context):
        context.receive("paid")

    waiting = order.enqueue()
    run_jobs()
    awake.forget()
    heard = listen("a")

    waiting.send("paid", key=7)

    assert heard() == ["channel_a"]
