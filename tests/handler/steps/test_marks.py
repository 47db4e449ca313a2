"""Steps that run at most once, stop early, or return what can't be stored."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest
from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from django.db import connection

from django_pgjobs import Cancel, JobContext, Retry, Snooze, get_job, operations
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.steps import JobStep
from django_pgjobs.monitoring.jobs.repairs import describe_retry
from django_pgjobs.operations.actions.step_forecasts import STOPS_AT_CANCELLED, notes_on_steps
from django_pgjobs.store.steps import step_marks
from django_pgjobs.store.steps import step_rows as steps
from django_pgjobs.testing import run_jobs
from tests.factories import running_job
from tests.store import rows

from .suspending import begin_deploy, last_error, run_to_end

pytestmark = pytest.mark.django_db


class TestAtMostOnce:
    @pytest.fixture(params=["sync", "async"])
    def transfer(self, request, declare):  # noqa: C901
        """Return a function that enqueues a transfer, whose first call raises an error."""
        self.effects = []

        def enqueue(error, *, then=None, **options):  # noqa: C901
            options = {"max_attempts": 1} | options

            def send():
                self.effects.append("sent")
                if len(self.effects) == 1:
                    raise error

            def handle(context):
                if context.claims > 1:
                    self.effects.append("caught")
                if then:
                    raise then

            def in_thread(context: JobContext):
                try:
                    context.step("send", send, **options)
                except Exception:
                    handle(context)
                    raise

            async def in_loop(context: JobContext):
                try:
                    await asyncio.gather(context.astep("send", send, **options))
                except Exception:
                    handle(context)
                    raise

            job = declare(in_thread if request.param == "sync" else in_loop).enqueue()
            run_to_end()
            return job

        return enqueue

    def test_an_interrupted_step_makes_the_job_dead_without_running_except(self, transfer):
        job = transfer(JobTimeout())

        assert (job.status, self.effects) == ("dead", ["sent"])
        assert "'send'" in last_error(job)
        assert job.steps()["send"].status == "unfinished"

    def test_a_redrive_runs_it_again(self, transfer):
        job = transfer(JobTimeout())

        operations.redrive(job.id)
        run_jobs()

        assert (get_job(job.id).status, self.effects) == ("completed", ["sent", "sent"])

    def test_a_retry_of_the_job_does_not(self, transfer):
        job = transfer(ValueError(), then=Retry())

        assert (job.status, self.effects) == ("dead", ["sent"])

    @pytest.mark.parametrize("errors", [(Snooze(1), None), (ValueError(), Snooze(1))])
    def test_a_snooze_clears_the_start(self, transfer, errors):
        job = transfer(errors[0], then=errors[1])

        assert (job.status, self.effects) == ("completed", ["sent", "sent"])

    @pytest.mark.parametrize(
        "options", [{"atomic": True}, {"max_attempts": 2}, {"max_attempts": None}]
    )
    def test_other_steps_repeat(self, transfer, options):
        job = transfer(JobTimeout(), **options)

        assert (job.status, self.effects) == ("completed", ["sent", "sent"])

    def test_a_deploy_before_or_during_the_step_is_harmless(self, declare):
        def send(context, name):
            sent.append(name)
            begin_deploy(context)

        @declare
        def pay(context: JobContext):
            for name in "ab":
                context.step(name, partial(send, context, name), max_attempts=1)

        sent, job = [], pay.enqueue()
        run_to_end()

        assert (job.status, sent) == ("completed", ["a", "b"])

    def test_its_own_failure_reaches_the_handler_in_every_replay(self, declare):
        @declare
        def pay(context: JobContext):
            try:
                context.step("send", lambda: 1 / 0, max_attempts=1)
            except ZeroDivisionError:
                context.sleep("pause", 1)
                context.step("fallback", int)

        job = pay.enqueue()
        run_to_end()

        assert (job.status, list(job.steps())) == ("completed", ["send", "pause", "fallback"])


class TestStoppingEarly:
    @pytest.fixture
    def upload(self, declare):  # noqa: C901
        """Return a function that runs an upload, which is cancelled after its first file."""
        self.uploaded, self.deleted = [], []

        def run(kind="plain", should_stop=lambda context: context.is_cancelled, returns=True):
            def copy(context):
                for name in "abc"[len(self.uploaded) :]:
                    self.uploaded.append(name)
                    if name == "a":
                        get_job(context.id).cancel()
                    if should_stop(context):
                        break
                return self.uploaded if returns else None

            def delete():
                self.deleted.append("".join(self.uploaded))

            def in_thread(context: JobContext):
                with suppress(Cancel):
                    context.step("copy", partial(copy, context), atomic=kind == "atomic")
                context.step("delete", delete)

            async def in_loop(context: JobContext):
                await context.astep("copy", partial(copy, context))
                await context.astep("delete", delete)

            job = declare(in_loop if kind == "async" else in_thread).enqueue()
            run_jobs()
            assert job.status == "cancelled"
            return job

        return run

    def redrive(self, job):
        operations.redrive(job.id)
        run_jobs()
        return get_job(job.id).steps()["copy"]

    @pytest.mark.parametrize("kind", ["plain", "atomic", "async"])
    def test_it_has_no_result_until_a_redrive_runs_it_again(self, upload, kind):
        job = upload(kind)
        assert JobStep.objects.values_list("result", "error", "stopped_early").get() == (None,) * 3

        step = self.redrive(job)

        assert (step.result, step.stopped_early) == (["a", "b", "c"], False)
        assert self.deleted == ["abc"]

    def test_a_stored_mark_still_makes_a_redrive_run_it_again(self, upload):
        job = upload(should_stop=lambda context: True)
        JobStep.objects.filter(name="copy").update(stopped_early=True)
        assert job.steps()["copy"].stopped_early

        step = self.redrive(job)

        assert (step.result, step.stopped_early) == (["a", "b"], False)

    @pytest.mark.parametrize("kind", ["plain", "atomic", "async"])
    @pytest.mark.parametrize("encrypts", [False, True])
    def test_one_that_returns_none_runs_again(self, upload, settings, kind, encrypts):
        keys = [new_key()]
        settings.PGJOBS = {"ENCRYPT": encrypts, "ENCRYPTION_KEYS": keys}

        self.redrive(upload(kind, returns=False))

        assert self.deleted == ["abc"]

    def test_a_step_that_raises_instead_runs_again_too(self, upload):
        def should_stop(context):
            if context.is_cancelled:
                raise Cancel

        self.redrive(upload(should_stop=should_stop))

        assert self.deleted == ["abc"]

    def test_a_thread_of_the_step_may_ask(self, upload):
        def should_stop(context):
            context._relay()
            context._relay = lambda: None
            with ThreadPoolExecutor(1) as pool:
                return pool.submit(lambda: context.is_cancelled).result()

        assert self.redrive(upload(should_stop=should_stop)).result == ["a", "b", "c"]

    def test_a_step_that_never_asks_stays_finished(self, upload):
        job = upload(should_stop=lambda context: True)

        assert self.redrive(job).result == ["a"]


def cancel_once(context):
    """Cancel the job in its first attempt, and return whether it is cancelled."""
    if context.claims == 1:
        mark_cancelled(context)
    return context.is_cancelled


def test_an_atomic_step_that_sees_a_cancellation_repeats_no_write(declare):
    @declare
    def credit(context: JobContext):
        def credit_all():
            for number in range(4):
                Group.objects.create(name=f"{number} in {context.claims}")
                if number == 1 and cancel_once(context):
                    return

        context.step("credit", credit_all, atomic=True)

    job = credit.enqueue()
    run_jobs()
    assert (job.status, Group.objects.count()) == ("cancelled", 0)

    job.redrive()
    run_jobs()
    assert (job.status, Group.objects.count()) == ("completed", 4)


@pytest.mark.parametrize("error", [None, Cancel(), ValueError()], ids=repr)
def test_only_a_retry_from_a_once_only_step_repeats_it_after_a_cancellation(declare, error):
    effects = []

    @declare
    def refund(context: JobContext):
        def pay():
            effects.append("paid")
            if cancel_once(context) and error:
                get_job(context.id).cancel()
                raise error

        try:
            context.step("pay", pay, max_attempts=1)
        except Exception:
            context.step("undo", partial(effects.append, "undone"))

    job = refund.enqueue()
    run_jobs(raise_errors=False)
    row = CompletedJob.objects.get()
    assert row.status == "cancelled"
    assert "retry from that step" in " ".join(describe_retry(row))
    assert list(notes_on_steps([row])) == [(job.id, STOPS_AT_CANCELLED)]

    job.redrive()
    run_jobs(raise_errors=False)
    assert (job.status, effects) == ("dead", ["paid"])
    assert "from that step" in last_error(job)

    operations.redrive_from_step(job.id, "pay")
    run_jobs()
    assert (get_job(job.id).status, effects) == ("completed", ["paid", "paid"])


@pytest.mark.parametrize("other", ["fails", "wins"])
def test_no_other_branch_ends_the_handler_before_an_interrupted_step(declare, other):
    uploads = []

    @declare
    async def publish(context: JobContext):
        has_run = asyncio.Event()

        async def check():
            has_run.set()
            if other == "fails":
                raise ValueError

        async def upload():
            if context.claims == 1:
                await has_run.wait()
            if not await sync_to_async(cancel_once)(context):
                uploads.append(1)

        steps = context.astep("check", check), context.astep("upload", upload)
        if other == "fails":
            with suppress(ValueError):
                await asyncio.gather(*steps)
        else:
            tasks = list(map(asyncio.ensure_future, steps))
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            tasks[1].cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    job = publish.enqueue()
    run_jobs()
    assert job.status == "cancelled"
    job.redrive()
    run_jobs()

    assert (job.status, uploads) == ("completed", [1])


@pytest.mark.parametrize("atomic", [False, True])
def test_a_call_with_an_unstorable_result_is_remembered_unless_it_is_rolled_back(declare, atomic):
    results = [None, object()]

    @declare
    def refund(context: JobContext):
        context.step("pay", results.pop, atomic=atomic)

    job = refund.enqueue()
    run_jobs(raise_errors=False)

    assert job.status == "dead"
    assert JobStep.objects.filter(is_unstorable=True, result=None).exists() is not atomic
    assert [step.status for step in job.steps().values()] == ([] if atomic else ["unfinished"])
    operations.redrive(job.id)
    run_jobs()
    assert get_job(job.id).steps()["pay"].status == "finished"


@pytest.mark.parametrize("is_raised", [True, False])
def test_a_recorded_failure_that_ends_the_attempt_is_marked(declare, is_raised):
    @declare
    def trip(context: JobContext):
        try:
            context.step("flight", lambda: 1 / 0)
        except ZeroDivisionError as error:
            context.step("undo", int)
            if is_raised:
                raise ValueError from error
        raise ValueError

    trip.enqueue()
    run_jobs(raise_errors=False)

    assert JobStep.objects.get(name="flight").fatal_claim == (1 if is_raised else None)


def test_only_the_current_attempt_writes_marks_and_only_for_its_own_steps():
    job = running_job()
    for job_id, name in [(job.id, "a"), (job.id, "b"), (rows.OTHER, "a")]:
        rows.add_step(job_id, name, result=None)

    def write(token):
        step = steps.Step("a", "step", 1, is_started=True)
        step_marks.open_step(connection, job.id, token, step)
        step_marks.mark_unreached(connection, job.id, token, ["a"])
        step_marks.mark_fatal(connection, job.id, token, ["a"])
        step_marks.mark_replayed(connection, job.id, token, "a", "builtins.Exception")
        marks = "num_nonnulls(started_generation, unreached_at, fatal_claim, replayed_as)"
        return sorted(rows.select(marks, "pgjobs_steps"))

    assert write(job.fence_token - 1) == [0, 0, 0]
    assert write(job.fence_token) == [0, 0, 4]


def test_a_finished_step_is_never_opened_again():
    job = running_job()
    rows.add_step(job.id, "a", result="1")

    step = steps.Step("a", "step", 1)

    assert not step_marks.open_step(connection, job.id, job.fence_token, step)
    assert JobStep.objects.get().result == "1"
