"""Replace and debounce keep their guarantees with concurrent requests, gates and workers."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connections, transaction

from django_pgjobs import Limit, enqueue_batch, enqueue_many
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidOption, JobAlreadyStarted, TooManyJobs
from django_pgjobs.maintenance.unblocking.gates import GatePruner
from django_pgjobs.models import ActiveJob, CompletedJob, Quota
from django_pgjobs.operations import actions
from django_pgjobs.producer.keys import replacement
from django_pgjobs.states import Outcome
from django_pgjobs.testing import advance, enqueued, run_jobs
from tests.app.jobs import noop
from tests.fixtures.database import TIMEOUT
from tests.producer.races import after_look, start, wait_for_a_waiter
from tests.store import calls
from tests.worker.turns import Turns

DAY = timedelta(days=1)


@pytest.fixture
def pay(declare):
    @declare(unique_by="employee", limits=[Limit("bank", concurrency=1)])
    def pay(employee: int, amount: int = 0): ...

    return pay


@pytest.fixture
def request_(background):
    """Return a function that calls another one on a connection of its own."""

    def call(function):
        try:
            return function()
        finally:
            connections.close_all()

    return lambda function: background(call, function)


def amounts(pay):
    return [one["amount"] for one in enqueued(pay)]


class TestReplace:
    def test_overlapping_corrections_wait_for_each_other(self, connection, pay, request_):
        first = pay.using(delay=DAY).enqueue(7, 3000)

        with transaction.atomic():
            pay.using(replace=True).enqueue(7, 3100)
            second = request_(lambda: pay.using(replace=True).enqueue(7, 3200))
            wait_for_a_waiter(connection)

        assert second.result(TIMEOUT).id == first.id
        assert amounts(pay) == [3200]
        assert run_jobs() == []

    @pytest.mark.parametrize("has_twin", [False, True])
    def test_it_waits_for_an_open_enqueue(self, connection, pay, request_, has_twin):
        if has_twin:
            pay.using(after=noop.enqueue()).enqueue(7, 3000)

        with transaction.atomic():
            pay.enqueue(7, 3000)
            second = request_(lambda: pay.using(replace=True).enqueue(7, 3100))
            wait_for_a_waiter(connection)

        assert second.result(TIMEOUT).outcome == "replaced"
        assert set(amounts(pay)) == {3100}

    @pytest.mark.parametrize("key", [None, "salary 7"])
    def test_a_job_keeps_waiting_for_its_approval(self, db, pay, key):
        approval = noop.using(delay=DAY).enqueue()
        first = pay.using(after=approval, unique_key=key).enqueue(7, 3000)

        second = pay.using(replace=True, unique_key=key).enqueue(7, 3100)

        assert (second.id, run_jobs()) == (first.id, [])
        advance(DAY)
        assert [run.arguments.get("amount") for run in run_jobs()] == [None, 3100]

    def test_it_finds_the_callback_of_a_batch(self, db, pay):
        enqueue_batch([noop.using(delay=DAY).prepare()], on_success=pay.prepare(7, 3000))

        pay.using(replace=True).enqueue(7, 3100)

        assert (amounts(pay), run_jobs()) == ([3100], [])

    def test_it_finds_a_dependent_job_after_a_redrive(self, connection, pay):
        first = pay.using(after=noop.enqueue()).enqueue(7, 3000)
        actions.cancel(None, [first.id])
        GatePruner().run_once(connection, batch_size=10)
        actions.redrive(None, [first.id])

        assert pay.using(replace=True).enqueue(7, 3100).id == first.id

    def test_a_job_that_was_requeued_unstarted_is_replaced(self, connection, pay):
        first = pay.enqueue(7, 3000)
        calls.end(connection, start(connection), Outcome.RELEASED, has_started=False)

        assert pay.using(replace=True).enqueue(7, 3100).id == first.id

    def test_it_waits_until_a_claimed_job_is_admitted_or_blocked(
        self, connection, pay, monkeypatch
    ):
        worker = Turns(connection, registry)
        pay.enqueue(1)
        worker.begin()
        first = pay.enqueue(7, 3000)
        claimed = worker.claims.claim(connection, 1)
        # The claim stays fresh however slow this machine is.
        monkeypatch.setattr(replacement, "STARTS_WITHIN", DAY)

        with after_look(5, lambda: worker.admission.admit(connection, claimed)):
            assert pay.using(replace=True).enqueue(7, 3100).id == first.id

    @pytest.mark.parametrize(("look", "outcome"), [(1, "added"), (2, "replaced")])
    def test_a_claim_comes_before_or_after_it(self, connection, pay, monkeypatch, look, outcome):
        monkeypatch.setattr(replacement, "STARTS_WITHIN", timedelta(0))
        pay.enqueue(7, 3000)
        claimed = []

        with after_look(look, lambda: claimed.extend(calls.claim_jobs(connection).jobs)):
            job = pay.using(replace=True).enqueue(7, 3100)

        assert (job.outcome, len(claimed)) == (outcome, outcome == "added")

    @pytest.mark.parametrize("in_bulk", [False, True])
    def test_a_job_that_finishes_during_the_call_has_started(
        self, connection, pay, monkeypatch, in_bulk
    ):
        monkeypatch.setattr(replacement, "STARTS_WITHIN", DAY)
        first = pay.enqueue(7, 3000)
        running = calls.claim_jobs(connection).jobs
        skipping = pay.using(replace=True, if_started="skip")

        with after_look(1, lambda: calls.complete(connection, *running)):
            job, *_ = enqueue_many(skipping.prepare(n, 3100) for n in ([7, 8] if in_bulk else [7]))

        assert (job.id, job.outcome) == (first.id, "found")

    def test_skipping_waits_for_a_request_that_adds_a_job(self, connection, pay, request_):
        pay.enqueue(7, 3000)
        start(connection)

        with transaction.atomic():
            added = pay.using(replace=True).enqueue(7, 3100)
            last = request_(lambda: pay.using(replace=True, if_started="skip").enqueue(7, 3200))
            wait_for_a_waiter(connection)

        assert (last.result(TIMEOUT).id, amounts(pay)) == (added.id, [3000, 3200])

    def test_a_full_queue_takes_a_correction_but_no_new_job(self, db, pay, settings):
        pay.enqueue(7, 3000)
        settings.PGJOBS = {"QUOTAS": True}
        Quota.objects.create(max_backlog=1)
        advance("1s")

        pay.using(replace=True).enqueue(7, 3100)
        with pytest.raises(TooManyJobs):
            pay.using(replace=True).enqueue(8, 3100)

        assert amounts(pay) == [3100]

    def test_a_job_assumed_started_is_cancelled_if_it_was_not(self, connection, pay):
        pay.enqueue(7, 3000)
        claimed = start(connection)
        assert pay.using(replace=True).enqueue(7, 3100).outcome == "added"

        calls.end(connection, claimed, Outcome.RELEASED, has_started=False)

        assert [run.arguments["amount"] for run in run_jobs()] == [3100]
        assert CompletedJob.objects.get(pk=claimed.id).status == "cancelled"

    @pytest.mark.parametrize("backs_off", [False, True])
    @pytest.mark.parametrize("has_parent", [False, True])
    def test_the_caller_chooses_for_a_started_job(self, connection, pay, backs_off, has_parent):
        parents = [noop.enqueue()] if has_parent else []
        run_jobs()
        first = pay.using(after=parents).enqueue(7, 3000)
        claimed = start(connection)
        if backs_off:
            calls.end(connection, claimed)

        with transaction.atomic():
            skipped = pay.using(replace=True, if_started="skip").enqueue(7, 3100)
            with pytest.raises(JobAlreadyStarted) as caught:
                enqueue_many(
                    [noop.prepare(), pay.using(replace=True, if_started="raise").prepare(7)]
                )
            assert ActiveJob.objects.count() == 1
            added = pay.using(replace=True, if_started="enqueue").enqueue(7, 3200)

        assert (skipped.id, skipped.outcome, skipped.created) == (first.id, "found", False)
        assert caught.value.job_id == first.id
        assert (added.outcome, added.created) == ("added", True)
        assert amounts(pay) == ([3200] if backs_off else [3000, 3200])

    def test_a_bulk_insert_acts_like_one_enqueue_after_another(self, db, pay):
        replacing = pay.using(replace=True)

        jobs = enqueue_many(
            [replacing.using(delay=DAY).prepare(7, 1), replacing.prepare(7, 2), pay.prepare(7, 3)]
        )

        assert [job.outcome for job in jobs] == ["created", "replaced", "found"]
        assert (amounts(pay), run_jobs()) == ([2], [])

    def test_if_started_is_rejected_where_it_has_no_meaning(self, db, declare, pay):
        @declare(unique_by=[], debounce=DAY)
        def index(): ...

        with pytest.raises(InvalidOption, match="without replace"):
            pay.using(if_started="skip")
        with pytest.raises(InvalidOption, match="'ignore'"):
            pay.using(replace=True, if_started="ignore")
        with pytest.raises(InvalidOption, match="debounced"):
            index.using(replace=True, if_started="skip").enqueue()


class TestDebounce:
    @pytest.fixture
    def recalc(self, declare):
        @declare(unique_by=[], debounce=timedelta(seconds=5))
        def recalc(version: int): ...

        return recalc

    @pytest.mark.parametrize("in_bulk", [False, True])
    def test_it_runs_after_the_last_change_in_its_group(self, db, recalc, in_bulk):
        jobs = [
            job
            for version in range(3)
            for job in (noop.using(group="a").prepare(), recalc.using(group="a").prepare(version))
        ]
        for some in [jobs] if in_bulk else [[job] for job in jobs]:
            enqueue_many(some)
        advance("1m")

        assert [run.arguments for run in run_jobs()] == [{}, {}, {}, {"version": 2}]

    def test_the_request_that_commits_last_runs_last(self, tables, recalc, request_):
        with transaction.atomic():
            last = recalc.enqueue(2)
            request_(lambda: recalc.using(delay=DAY).enqueue(1)).result(TIMEOUT)

        assert ActiveJob.objects.latest("scheduled_at").pk == last.id

    def test_an_earlier_job_that_is_delayed_gets_the_last_arguments(
        self, tables, recalc, request_
    ):
        noop.using(group="busy").enqueue()
        busy = Turns(connections["default"].connection, registry)
        running = busy.begin()
        with transaction.atomic():
            recalc.enqueue(2)
            request_(lambda: recalc.using(group="busy").enqueue(1)).result(TIMEOUT)
        advance("10s")

        first = run_jobs()
        busy.end(*running)

        assert [run.arguments["version"] for run in first + run_jobs()] == [2, 2]

    def test_also_if_only_the_order_of_keys_differs(self, tables, recalc, request_):
        noop.using(group="busy").enqueue()
        Turns(connections["default"].connection, registry).begin()
        with transaction.atomic():
            recalc.enqueue({"b": 1, "a": 2})
            request_(lambda: recalc.using(group="busy").enqueue({"a": 2, "b": 1})).result(TIMEOUT)
        advance("10s")

        run_jobs()

        assert [list(arguments["version"]) for arguments in enqueued(recalc)] == [["b", "a"]]

    def test_also_if_the_later_one_ends_before_it_is_blocked(self, connection, recalc, request_):
        worker = Turns(connection, registry)
        noop.using(group="busy").enqueue()
        worker.begin()
        with transaction.atomic():
            recalc.enqueue(2)
            request_(lambda: recalc.using(group="busy").enqueue(1)).result(TIMEOUT)
        ActiveJob.objects.filter(status="scheduled").update(status="pending")
        earlier, later = sorted(worker.claims.claim(connection, 2), key=lambda job: -job.id)
        worker.end(later)

        assert worker.admission.admit(connection, [earlier]) == []

        assert enqueued(recalc) == [{"version": 2}]
