"""Debounce and replace: a job that has not started gets the latest enqueue's arguments."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from threading import Barrier

import pytest
from django.db import connections, transaction

from django_pgjobs import Limit, enqueue_batch, enqueue_many
from django_pgjobs.exceptions import InvalidOption, JobAlreadyStarted
from django_pgjobs.maintenance.unblocking.gates import GatePruner
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, enqueued, make_job, run_jobs
from tests.app.jobs import noop
from tests.factories import pending_job, running_job
from tests.fixtures.database import TIMEOUT
from tests.store.calls import claim_jobs
from tests.store.rows import FUTURE, PAST, select

pytestmark = pytest.mark.quick

#: The real clock keeps running between the steps of a test, so seconds would be too fine.
MINUTE = timedelta(minutes=1)


@pytest.fixture
def index(declare):
    """Return a job that runs five minutes after the last change of a document."""

    @declare(unique_by="document", debounce=5 * MINUTE, debounce_at_most=60 * MINUTE)
    def index(document: int, *, version: int = 0) -> None:
        """Do nothing."""

    return index


@pytest.fixture
def remind(declare):
    """Return a job that is unique per order."""

    @declare(unique_by="order")
    def remind(order: int, *, text: str = "") -> None:
        """Do nothing."""

    return remind


def due_in(job) -> float:
    """Return how many minutes after its enqueue a job is due."""
    row = ActiveJob.objects.get(pk=job.id)
    return round((row.scheduled_at - row.created_at) / MINUTE)


def at_once(count, function):
    """Call a function in several threads, each with its own connection."""
    barrier = Barrier(count)

    def call(number):
        try:
            return function(number, barrier)
        finally:
            connections.close_all()

    with ThreadPoolExecutor(count) as pool:
        futures = [pool.submit(call, number) for number in range(count)]
        return [future.result(TIMEOUT) for future in futures]


class TestDebounce:
    @pytest.mark.slow
    def test_the_last_enqueue_sets_the_arguments_and_the_time(self, db, index):
        first = index.enqueue(7, version=1)
        other = index.enqueue(8)
        advance("3m")
        second = index.enqueue(7, version=2)

        assert (second.id, second.created) == (first.id, False)
        assert (due_in(first), due_in(other)) == (8, 5)
        assert enqueued(index) == [{"document": 7, "version": 2}, {"document": 8}]
        advance("4m")
        assert [run.job.pk for run in run_jobs()] == [other.id]
        advance("1m")
        assert [run.job.pk for run in run_jobs()] == [first.id]

    @pytest.mark.slow
    def test_it_cannot_be_pushed_back_forever(self, db, index):
        first = index.enqueue(7)
        for _ in range(20):
            advance("4m")
            index.enqueue(7)

        assert due_in(first) == 60

    def test_a_job_that_has_started_is_left_alone(self, db, index, connection):
        first = index.using(delay=timedelta(0)).enqueue(7, version=1)
        ActiveJob.objects.update(status="pending")
        claim_jobs(connections["default"])

        second, third = index.enqueue(7, version=2), index.enqueue(7, version=3)

        assert second.created
        assert (third.id, third.created) == (second.id, False)
        assert ActiveJob.objects.get(pk=first.id).payload == {"document": 7, "version": 1}

    def test_the_maximum_does_not_bring_a_delayed_job_forward(self, db, index):
        job = index.using(delay=90 * MINUTE).enqueue(7)

        index.using(delay=120 * MINUTE).enqueue(7)

        assert due_in(job) == 90

    def test_a_replace_can_move_it_past_the_maximum(self, db, index):
        job = index.enqueue(7)

        index.using(replace=True, at=FUTURE).enqueue(7)

        assert ActiveJob.objects.get(pk=job.id).scheduled_at == FUTURE

    def test_find_returns_the_job_that_follows_a_started_one(self, db, index):
        make_job(index, "running", 7)

        latest = index.enqueue(7)

        assert index.find(document=7).id == latest.id

    def test_it_cannot_be_combined_with_if_missing(self, index):
        with pytest.raises(InvalidOption, match="debounced"):
            index.using(replace=True, if_missing="skip").prepare(7)

    def test_a_job_is_made_in_the_state_that_a_test_wants(self, db, index):
        assert make_job(index, "pending", 7).status == "pending"

    def test_a_delay_of_zero_runs_it_at_once(self, db, index):
        index.enqueue(7, version=1)
        index.using(delay=timedelta(0)).enqueue(7, version=2)

        assert len(run_jobs()) == 1

    def test_a_pending_job_is_rescheduled(self, db, index):
        job = index.enqueue(7)
        ActiveJob.objects.update(status="blocked", held_by="limit bank")

        index.enqueue(7)

        row = ActiveJob.objects.get(pk=job.id)
        assert (row.status, row.held_by) == ("scheduled", None)

    def test_in_a_bulk_insert_the_last_one_counts(self, db, index):
        jobs = enqueue_many(index.prepare(number % 2, version=number) for number in range(6))

        assert [job.created for job in jobs] == [True, True, False, False, False, False]
        assert enqueued(index) == [{"document": 0, "version": 4}, {"document": 1, "version": 5}]

    def test_a_job_that_waits_for_others_is_written(self, db, index):
        waiting = index.enqueue(7)

        enqueue_batch([noop.prepare()], on_success=index.prepare(7))
        after = index.using(after=waiting).enqueue(7)

        assert after.created
        assert len(enqueued(index)) == 3

    def test_a_job_that_waits_for_others_is_not_replaced(self, db, index):
        parent = noop.enqueue()
        child = index.using(after=parent).enqueue(7, version=1)
        ActiveJob.objects.filter(pk=child.id).update(idempotency_key="document=7")

        other = index.enqueue(7, version=2)

        assert other.created
        assert ActiveJob.objects.get(pk=child.id).held_by == f"job {parent.id}"

    def test_an_explicit_key_cannot_be_combined_with_dependencies(self, db, index):
        with pytest.raises(InvalidOption, match=r"unique_key.*after"):
            index.using(after=noop.enqueue(), unique_key="k").enqueue(7)

    def test_unique_for_can_and_then_applies_to_that_key(self, db, declare):
        @declare(unique_for=60 * MINUTE)
        def pay() -> None: ...

        approval = noop.using(delay=MINUTE).enqueue()
        approved = pay.using(after=approval, unique_key="march")
        first = approved.enqueue()

        assert run_jobs() == []
        advance(MINUTE)
        assert len(run_jobs()) == 2
        assert approved.enqueue().id == first.id

    def test_no_transaction_waits_for_another_and_no_change_is_missed(self, tables, index):
        """Two with the same keys in opposite order would deadlock if they did."""

        def change(number, barrier):
            with transaction.atomic():
                for document in (7, 8) if number % 2 else (8, 7):
                    index.enqueue(document, version=number)
                    barrier.wait(TIMEOUT)

        at_once(4, change)

        versions = {(one["document"], one["version"]) for one in enqueued(index)}
        assert versions == {(document, version) for document in (7, 8) for version in range(4)}
        index.enqueue(7, version=9)
        assert len(enqueued(index)) == 8

    def test_a_job_whose_row_is_locked_is_left_alone(self, tables, index, connect):
        first, other = index.enqueue(7, version=1), connect()
        with other.transaction():
            other.execute("SELECT FROM jobs_active FOR UPDATE")

            second = index.enqueue(7, version=2)

        assert second.created
        assert second.id != first.id

    def test_a_key_is_kept_while_its_job_waits(self, tables, index, connection):
        job = index.enqueue(7)
        index.enqueue(8)
        advance("2 hours")
        ActiveJob.objects.exclude(pk=job.id).delete()

        GatePruner().run_once(connection, batch_size=100)

        assert connection.execute("SELECT job_id FROM job_places").fetchall() == [(job.id,)]
        assert index.enqueue(7).id == job.id


class TestReplace:
    def test_a_job_that_waits_gets_the_arguments_and_keeps_its_time(self, db, remind):
        first = remind.using(delay=60 * MINUTE).enqueue(7, text="a")

        second = remind.using(replace=True).enqueue(7, text="b")

        assert (second.id, second.created, due_in(first)) == (first.id, False, 60)
        assert enqueued(remind) == [{"order": 7, "text": "b"}]

    def test_a_debounced_job_is_not_pushed_back(self, db, index):
        first = index.enqueue(7, version=1)
        advance("3m")

        index.using(replace=True).enqueue(7, version=2)

        assert due_in(first) == 5
        assert enqueued(index) == [{"document": 7, "version": 2}]

    def test_an_enqueue_without_replace_finds_the_job(self, db, remind):
        first = remind.using(replace=True).enqueue(7, text="a")

        assert first.created
        assert remind.enqueue(7, text="b").id == first.id

    @pytest.mark.slow
    def test_a_second_job_is_created_if_the_first_has_started(self, db, remind):
        first = remind.enqueue(7, text="a")
        claim_jobs(connections["default"])

        jobs = [remind.using(replace=True).enqueue(7, text=text) for text in "bcd"]

        assert [job.outcome for job in jobs] == ["added", "replaced", "replaced"]
        assert remind.enqueue(7).id == jobs[0].id
        assert [job.created for job in jobs] == [True, False, False]
        assert first.id != jobs[0].id
        assert [one["text"] for one in enqueued(remind)] == ["a", "d"]

    @pytest.mark.slow
    def test_the_first_job_still_counts_as_started_after_the_second_has_gone(self, db, remind):
        first = remind.enqueue(7, text="a")
        claim_jobs(connections["default"])
        remind.using(replace=True).enqueue(7, text="b").cancel()

        third = remind.using(replace=True, if_started="skip").enqueue(7, text="c")

        assert (third.id, third.outcome) == (first.id, "found")

    def test_an_explicit_key_is_sufficient(self, db):
        jobs = [noop.using(unique_key="k", replace=True).enqueue() for _ in range(2)]

        assert [job.created for job in jobs] == [True, False]

    def test_invalid_combinations_are_rejected(self, db, declare, remind):
        @declare(unique_for=MINUTE)
        def warn() -> None:
            """Do nothing."""

        with pytest.raises(InvalidOption, match=r"replace.*\bkey\b"):
            noop.using(replace=True).enqueue()
        with pytest.raises(InvalidOption, match=r"warn.*unique_for"):
            warn.using(replace=True).enqueue()
        with pytest.raises(InvalidOption, match=r"replace.*\bafter\b"):
            remind.using(replace=True, after=1)


@pytest.mark.django_db
class TestWhatFollows:
    def test_the_expiry_is_pushed_back_with_the_job(self, index):
        for version in range(3):
            index.using(expires=6 * MINUTE).enqueue(7, version=version)
            advance("4m")
        advance("1m")

        assert [run.arguments["version"] for run in run_jobs()] == [2]

    def test_a_relative_expiry_counts_from_the_new_time(self, index):
        index.enqueue(7)

        index.using(delay=30 * MINUTE, expires=MINUTE).enqueue(7)

        row = ActiveJob.objects.get()
        assert row.expires_at == row.scheduled_at + MINUTE

    def test_the_new_group_is_that_of_the_tenant(self, remind):
        job = remind.using(tenant=3, group="a").enqueue(7)

        remind.using(tenant=3, group="b", replace=True).enqueue(7)

        assert select("gate, job_id", "job_places") == [("group 3/b", job.id)]

    def test_an_expired_job_takes_no_new_arguments_with_it(self, remind):
        remind.using(expires=MINUTE).enqueue(7)
        advance("1 hour")

        remind.using(replace=True).enqueue(7, text="new")

        assert [run.arguments["text"] for run in run_jobs()] == ["new"]

    def test_equal_jobs_in_one_call_are_one_job_even_if_it_expires_at_once(self, remind):
        late = remind.using(expires=MINUTE / 60_000_000)

        first, second = enqueue_many([late.prepare(7), late.prepare(7)])

        assert (second.id, second.created) == (first.id, False)

    def test_the_group_follows_the_arguments(self, declare):
        @declare(unique_by="entry", group_by="account")
        def book(entry: int, account: str) -> None: ...

        for entry, account in enumerate("aba"):
            book.enqueue(entry, account)

        book.using(replace=True).enqueue(0, "b")

        order = [run.arguments["entry"] for run in run_jobs()]
        assert sorted(order) == [0, 1, 2]
        assert order.index(1) < order.index(0)

    def test_the_limit_follows_the_arguments(self, declare):
        @declare(unique_by="order", limits=[Limit("calls", per_day=1, by="phone")])
        def call(order: int, phone: str) -> None: ...

        enqueue_many(call.prepare(order, "a") for order in (1, 2))
        assert len(run_jobs()) == 1

        call.using(replace=True).enqueue(2, "b")

        assert len(run_jobs()) == 1


def test_changing_a_blocked_job_rechecks_its_gate(tables, declare):
    """Unblocking skips a locked row."""

    @declare(unique_by=[], group_by="account")
    def book(account: int) -> None:
        """Do nothing."""

    first = book.enqueue(1)
    gate = f"group 0/{ActiveJob.objects.get(pk=first.id).group_key}"
    ActiveJob.objects.filter(pk=first.id).update(status="blocked", held_by=gate)

    book.using(replace=True).enqueue(1)

    assert ActiveJob.objects.get(pk=first.id).status == "pending"


def test_a_debounce_in_a_bulk_insert_updates_the_job_of_each_key(db, index):
    first, second = index.enqueue(7), index.enqueue(8)

    jobs = enqueue_many(index.prepare(number, version=number) for number in (9, 8, 7))

    assert [(one.id, one.outcome) for one in jobs[1:]] == [
        (second.id, "replaced"),
        (first.id, "replaced"),
    ]
    assert [one["version"] for one in enqueued(index)] == [7, 8, 9]


def test_a_replace_in_a_bulk_insert_has_the_last_values(db, remind):
    remind.enqueue(7)
    first = remind.using(replace=True, group="a", at=PAST, expires=MINUTE).prepare(7)
    last = remind.using(replace=True, group="b", at=FUTURE, expires=FUTURE + 9 * MINUTE).prepare(7)
    last.row.payload_version = 2

    enqueue_many([first, last])

    row = ActiveJob.objects.get()
    assert (row.group_key, row.payload_version, row.status) == ("b", 2, "scheduled")
    assert (row.scheduled_at, row.expires_at) == (FUTURE, FUTURE + 9 * MINUTE)


def test_a_replaced_job_keeps_its_group_position_and_expiry(db, remind):
    remind.using(group="a", expires=FUTURE).enqueue(7)
    positions = select("gate, place", "job_places")

    remind.using(replace=True).enqueue(7)
    enqueue_many([remind.using(group="a").prepare(7)])

    assert select("group_key, expires_at", "jobs_active") == [("a", FUTURE)]
    assert select("gate, place", "job_places") == positions


def test_a_bulk_insert_keeps_the_keys_of_tenants_and_jobs_apart(db, remind):
    options = {"unique_key": "k", "replace": True}

    jobs = enqueue_many(
        [
            noop.using(**options).prepare(),
            noop.using(tenant=7, **options).prepare(),
            remind.using(**options).prepare(7),
        ]
    )

    assert [job.created for job in jobs] == [True] * 3


def test_a_bulk_insert_supersedes_the_started_job_of_each_key(
    db, django_capture_on_commit_callbacks
):
    for create, keys in ((running_job, "ab"), (partial(pending_job, started_at=PAST), "cd")):
        for key in keys:
            create(idempotency_key=key)
        with django_capture_on_commit_callbacks(execute=True):
            jobs = enqueue_many(noop.using(unique_key=key, replace=True).prepare() for key in keys)
        assert [job.outcome for job in jobs] == ["added"] * 2

    assert select("meta ->> 'former_key'", "jobs_active", "started_at IS NOT NULL") == list("abcd")
    assert select("idempotency_key", "jobs_active", "started_at IS NULL") == list("abcd")


def test_a_correction_can_raise_for_a_started_job(db):
    running_job(idempotency_key="k")
    request = noop.using(unique_key="k", replace=True, if_missing="skip", if_started="raise")

    with pytest.raises(JobAlreadyStarted):
        request.enqueue()
