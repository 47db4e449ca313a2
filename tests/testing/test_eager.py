"""Eager mode runs jobs as soon as a worker could see them."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta

import pytest
from django.contrib.auth.models import Group
from django.db import transaction
from django.test import TestCase

from django_pgjobs import enqueue_batch, enqueue_many
from django_pgjobs.operations import redrive
from django_pgjobs.testing import advance, eager_jobs, enqueued, make_job, run_jobs
from tests.app.jobs import Broken, add, echo, echo_async, fail, noop


@pytest.mark.usefixtures("both_kinds")
class TestBlock:
    def test_a_job_has_run_when_its_enqueue_returns(self):
        with eager_jobs() as runs:
            assert add.enqueue(1, 2).result == 3

        assert [run.name for run in runs] == ["tests.add"]
        assert noop.enqueue().status == "pending"

    def test_a_job_waits_for_the_end_of_its_transaction(self, declare):
        @declare
        def count() -> int:
            return Group.objects.count()

        with eager_jobs() as runs:
            with transaction.atomic():
                with transaction.atomic():
                    count.enqueue()
                Group.objects.create(name="after the enqueue")

            assert [run.result for run in runs] == [1]

    def test_a_rollback_discards_the_job(self):
        with eager_jobs() as runs, suppress(Broken), transaction.atomic():
            noop.enqueue()
            raise Broken

        assert runs == []

    def test_a_transaction_around_the_block_belongs_to_the_test(self):
        with transaction.atomic(), eager_jobs():
            assert noop.enqueue().status == "completed"

    def test_an_error_is_raised_by_the_enqueue(self):
        with eager_jobs():
            with pytest.raises(Broken):
                fail.enqueue()

            assert noop.enqueue().status == "completed"

    def test_jobs_of_a_handler_run_after_it(self, declare):
        @declare
        def parent() -> str:
            return echo.enqueue("child").status

        with eager_jobs() as runs:
            parent.enqueue()

        assert [run.result for run in runs] == ["pending", "child"]

    def test_a_batch_runs_with_its_callback(self):
        with eager_jobs() as runs:
            enqueue_batch([echo.prepare(1), echo.prepare(2)], on_success=echo.prepare("done"))

        assert [run.result for run in runs] == [1, 2, "done"]

    def test_a_delayed_job_waits(self):
        with eager_jobs():
            assert noop.using(delay=timedelta(hours=1)).enqueue().status == "scheduled"

    def test_the_failure_hook_runs_once_after_all_retries(self, declare):
        """Celery's eager mode called it once for each attempt, or never."""
        calls = []

        @declare
        def report() -> None:
            calls.append("hook")

        @declare(max_attempts=3, on_failure=report)
        def broken() -> None:
            calls.append("attempt")
            raise Broken

        with eager_jobs(raise_errors=False):
            broken.enqueue()
            for _ in range(3):
                advance("1 hour")
                run_jobs(raise_errors=False)

        assert calls == ["attempt", "attempt", "attempt", "hook"]

    def test_make_job_runs_no_handler_but_a_redrive_does(self):
        with eager_jobs() as runs:
            job = make_job(noop, "dead")
            assert runs == []

            redrive(job.id)

        assert len(runs) == 1

    def test_the_innermost_block_decides(self):
        with eager_jobs() as outer, eager_jobs(raise_errors=False) as inner:
            fail.enqueue()

        assert (len(outer), len(inner)) == (0, 1)


@pytest.mark.slow
@pytest.mark.django_db
@eager_jobs()
def test_a_bulk_insert_runs_in_a_decorated_function():
    enqueue_many(noop.prepare() for _ in range(100))

    assert enqueued(noop) == []


@pytest.mark.exhaustive
@pytest.mark.django_db
def test_a_handler_may_enqueue_more_than_a_thousand_jobs(declare):
    @declare
    def fan_out() -> None:
        enqueue_many(noop.prepare() for _ in range(1_100))

    with eager_jobs() as runs:
        fan_out.enqueue()

    assert len(runs) == 1_101


@eager_jobs()
class Decorated(TestCase):
    """Every test of the class is eager."""

    def test_a_job_runs(self):
        assert noop.enqueue().status == "completed"

    async def test_an_async_job_runs_when_a_coroutine_enqueues_it(self):
        job = await echo_async.aenqueue("hello")

        await job.arefresh()
        assert job.result == "hello"
