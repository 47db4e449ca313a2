"""The recorded outcome is what happened."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from copy import deepcopy
from threading import Event

import pytest
from django.contrib.auth.models import Group
from django.db import transaction

from django_pgjobs import JobContext, enqueue_batch, exceptions, get_job, signals
from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.testing import run_jobs
from django_pgjobs.views import progress_url
from django_pgjobs.worker.run.outcomes.system_exit import is_success
from tests.app.jobs import noop
from tests.fixtures.workers import PATIENCE
from tests.worker.attempts import new_attempt
from tests.worker.event_loop import make_loop

__all__ = ["make_loop"]


pytestmark = pytest.mark.django_db


def run(declared):
    job = declared.enqueue()
    run_jobs(raise_errors=False)
    return job


def write_and_exit():
    Group.objects.create(name="effect")
    sys.exit(0)


def cancel(context):
    get_job(context.id).cancel()
    mark_cancelled(context)


class TestExit:
    @pytest.mark.parametrize(
        ("code", "status"), [(0, "completed"), (None, "completed"), (1, "failed"), ("", "failed")]
    )
    def test_the_code_decides(self, declare, code, status):
        @declare
        def command():
            sys.exit(code)

        @declare(timeout=60)
        async def acommand():
            sys.exit(code)

        assert run(command).status == run(acommand).status == status

    @pytest.mark.parametrize("name", ["django_pgjobs.mail.test", "django_pgjobs.outbox.test"])
    def test_it_does_not_prove_a_delivery(self, name):
        assert not is_success([new_attempt(job_name=name)], SystemExit(0))

    def test_an_atomic_job_commits(self, declare):
        assert run(declare(atomic=True)(write_and_exit)).status == "completed"
        assert Group.objects.exists()

    @pytest.mark.django_db(transaction=True)
    @pytest.mark.parametrize("atomic", [False, True])
    def test_a_rollback_is_no_success(self, declare, atomic):
        job = run(declare(atomic=atomic)(transaction.atomic(write_and_exit)))

        assert (job.status, Group.objects.count()) == ("dead", 0)
        assert "rolled back" in job.error

    def test_a_rollback_to_a_savepoint_is_no_success(self, declare):
        @declare(atomic=True)
        def command():
            Group.objects.create(name="outer")
            with transaction.atomic():
                write_and_exit()

        assert (run(command).status, Group.objects.count()) == ("dead", 0)

    def test_the_exit_of_a_force_stop_commits_nothing(self, declare):
        @declare(atomic=True)
        def command(context: JobContext):
            context._is_cut_short = True
            write_and_exit()

        assert (run(command).status, Group.objects.count()) == ("failed", 0)

    def test_an_unfinished_step_is_no_success(self, declare):
        @declare
        def workflow(context: JobContext):
            context.step("first", sys.exit)

        @declare
        async def aworkflow(context: JobContext):
            await context.astep("first", sys.exit)

        assert run(workflow).status == run(aworkflow).status == "dead"

    def test_a_suspended_workflow_is_not_completed(self, declare):
        @declare
        def workflow(context: JobContext):
            try:
                context.sleep("first", 600)
            finally:
                sys.exit()

        assert run(workflow).status != "completed"

    @pytest.mark.parametrize(
        ("done", "statuses"),
        [
            (1, ["completed", "dead", "dead"]),
            (1, ["completed", "dead"]),
            (2, ["completed", "completed"]),
            (0, ["completed"]),
        ],
    )
    def test_it_does_not_complete_the_rest_of_a_chunk(self, declare, done, statuses):
        @declare(chunk=3)
        def commands(jobs):
            for job in jobs[:done]:
                job.complete()
            sys.exit()

        jobs = [commands.enqueue() for _ in statuses]
        run_jobs(raise_errors=False)

        assert [job.status for job in jobs] == statuses


class TestCancellation:
    def test_finished_work_is_completed(self, declare):
        @declare(on_failure=noop)
        def charge(context: JobContext):
            assert not context.is_cancelled
            cancel(context)
            return "paid"

        def note(outcome, **named):
            outcomes.append(outcome)

        job, outcomes = charge.enqueue(), []
        signals.job_finished.connect(note)
        try:
            run_jobs()
        finally:
            signals.job_finished.disconnect(note)

        assert (job.status, job.result, outcomes) == ("completed", "paid", ["completed"])

    @pytest.mark.parametrize("leave", [int, sys.exit])
    def test_an_early_return_stays_cancelled(self, declare, leave):
        @declare
        def export(context: JobContext):
            cancel(context)
            return leave() if context.is_cancelled else "all"

        assert run(export).status == "cancelled"

    def test_a_refused_step_has_shown_it(self, declare):
        @declare
        def workflow(context: JobContext):
            get_job(context.id).cancel()
            with suppress(Exception):
                context.step("first", int)
                context.step("second", int)

        assert run(workflow).status == "cancelled"

    def test_a_cancelled_task_has_seen_it(self, make_loop):
        async def export():
            started.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()

        loop, started = make_loop(), Event()
        (attempt,) = loop.submit(export)
        assert started.wait(PATIENCE)
        loop.pool.interrupt(attempt)

        assert not loop.outcomes(1)[0].overrides_cancellation

    def test_an_atomic_job_is_rolled_back(self, declare):
        @declare(atomic=True)
        def charge(context: JobContext):
            Group.objects.create(name="effect")
            cancel(context)

        assert (run(charge).status, Group.objects.count()) == ("cancelled", 0)

    def test_a_replaced_job_hands_over_its_dependents(self, declare):
        @declare
        def render(context: JobContext, *, version):
            if version == 1:
                render.using(unique_key="page", replace=True).enqueue(version=2)
                cancel(context)
            return version

        @declare
        def publish(context: JobContext):
            return [parent.result for parent in context.parents]

        first = render.using(unique_key="page").enqueue(version=1)

        assert run(publish.using(after=[first])).result == [2]


class TestResultNotStored:
    @pytest.fixture
    def collect(self, declare):
        @declare
        def collect():
            return "x" * 1_100_000

        return collect

    def test_the_job_completes_once_and_only_its_result_raises(self, collect):
        job = collect.enqueue()
        (only,) = run_jobs()

        assert (job.wait(1), job.status, job.error) == (True, "completed", None)
        for reader in (job, get_job(job.id), only):
            with pytest.raises(exceptions.ResultNotStored, match="a result may take"):
                _ = reader.result

    def test_pages_still_work(self, collect, admin_client):
        job = run(collect)

        for url in (progress_url(job), f"/admin/django_pgjobs/completedjob/{job.id}/change/"):
            assert admin_client.get(url, follow=True).status_code == 200

    def test_other_jobs_can_read_only_its_status(self, declare, collect):
        @declare
        def report(context: JobContext):
            seen.extend(context.parents)
            seen.append(context.wait_for_job("job", seen[0].id))
            seen.extend(context.wait_for_batch("batch", group.id))

        group, seen = enqueue_batch([collect.prepare()]), []
        run(report.using(after=[group]))

        assert [parent.status for parent in seen] == ["completed"] * 3
        for parent in seen:
            assert deepcopy(parent) == parent
            assert "completed" in repr(parent)
            with pytest.raises(exceptions.ResultNotStored, match="a result may take"):
                _ = parent.result

    @pytest.mark.parametrize("value", [None, {"$unkept": "mine"}, {1, 2}])
    def test_a_stored_result_is_returned(self, declare, value):
        @declare
        def answer():
            return value

        assert run(answer).result == value
