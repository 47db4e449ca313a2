"""What a job's output is after retries and replays, and what its readers are told."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from django.db import connection
from django.utils.translation import gettext_lazy

from django_pgjobs import ChunkedJob, JobContext, operations
from django_pgjobs.handler.output import MAX_OUTPUT
from django_pgjobs.models.internal import OutputPiece
from django_pgjobs.testing import run_jobs
from tests.app.jobs import Broken
from tests.output.watching import say, watch

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("atomic", [False, True])
def test_a_retry_starts_over(declare, atomic):
    @declare(atomic=atomic)
    def handler(context: JobContext):
        say(context, "same", fails=context.attempt == 1)

    assert watch(handler.enqueue()) == ["same", "^same"]
    assert OutputPiece.objects.count() == 1


def test_a_retry_that_writes_nothing_has_no_output(declare):
    @declare
    def handler(context: JobContext):
        if context.attempt == 1:
            say(context, "old", fails=True)

    assert watch(handler.enqueue()) == ["old", "^"]


def test_any_text_can_be_written(declare):
    @declare
    def handler(context: JobContext):
        context.write(gettext_lazy("Done"))
        print(" é🙂\0\ud800%s\\", file=context)
        with pytest.raises(TypeError, match="None"):
            context.write(None)

    handler.enqueue()

    assert run_jobs()[0].output == "Done é🙂\\x00\\ud800%s\\\n"


def test_each_job_of_a_chunk_has_its_own(declare):
    @declare(chunk=5)
    def handler(jobs: list[ChunkedJob]):
        for one in jobs:
            one.write(one.arguments["text"])

    jobs = [handler.enqueue(text=text) for text in "ab"]
    run_jobs()

    assert [str(job.read_output()) for job in jobs] == ["a", "b"]


def test_an_attempt_without_its_lease_stores_nothing(declare):
    @declare
    def handler(context: JobContext):
        connection.cursor().execute("UPDATE jobs_active SET fence_token = fence_token + 1")
        context.write("stale")

    handler.enqueue()

    assert run_jobs(raise_errors=False)[0].output == ""


def test_a_resumed_workflow_keeps_its_output_and_does_not_repeat_it(declare):
    @declare
    def handler(context: JobContext):
        context.write(f"start{context.claims} ")
        try:
            for name in "ab":
                context.step(name, lambda name=name: context.write(name))
                context.write(",")
                context.sleep(f"after {name}", 60)
                context.write("awake ")
        finally:
            context.write("end")

    assert watch(handler.enqueue()) == ["start1 a,", "awake b,", "awake end"]


def test_only_the_text_after_the_last_finished_step_starts_over(declare):
    @declare
    def handler(context: JobContext):
        claim = context.claims
        context.write("<")
        context.step("a", lambda: say(context, f"a{claim}"))
        say(context, f"-{claim}-", fails=claim == 1)
        context.step("b", lambda: say(context, f"b{claim}", fails=claim == 2))

    assert watch(handler.enqueue()) == ["<a1-1-", "^<a1-2-b2", "^<a1-3-b3"]


def test_a_retried_step_that_writes_nothing_does_not_keep_its_old_text(declare):
    @declare
    def handler(context: JobContext):
        context.step(
            "a", lambda: context.claims > 1 or say(context, "old", fails=True), max_attempts=2
        )

    assert watch(handler.enqueue()) == ["old", "^"]


def test_a_handled_failure_keeps_its_text_but_not_what_follows(declare):
    @declare
    def handler(context: JobContext):
        with suppress(Broken):
            context.step("a", lambda: say(context, "a", fails=True))
        say(context, str(context.claims), fails=context.claims == 1)

    assert watch(handler.enqueue()) == ["a1", "^a2"]


def test_a_thread_of_a_step_writes_for_that_step(declare):
    @declare
    def handler(context: JobContext):
        def in_thread():
            with ThreadPoolExecutor() as pool:
                pool.submit(say, context, str(context.claims), fails=context.claims == 1).result()

        context.step("a", in_thread, max_attempts=2)

    assert watch(handler.enqueue()) == ["1", "^2"]


def test_concurrent_steps_keep_their_text_separately(declare):
    @declare
    async def handler(context: JobContext):
        claim = context.claims
        context.write("<")
        await asyncio.gather(
            context.astep("a", lambda: say(context, f"a{claim}", fails=claim == 1)),
            context.astep("b", lambda: say(context, f"b{claim}")),
        )
        context.write(">")

    assert watch(handler.enqueue())[1:] == ["^<b1a2>"]


def test_a_redrive_from_a_step_starts_over_there(declare):
    @declare(discard_on=Broken)
    def handler(context: JobContext):
        for name in "abc":
            context.step(name, lambda name=name: context.write(name))
            context.write(str(context.claims))
        raise Broken

    job = handler.enqueue()
    watch(job)
    operations.redrive_from_step(job, "b")

    assert watch(job) == ["^a1b2c2"]


@pytest.mark.parametrize("excess", [1, 0, MAX_OUTPUT])
def test_the_size_limit_covers_all_runs_of_a_workflow(declare, excess):
    @declare
    def handler(context: JobContext):
        context.write("a" * (MAX_OUTPUT - 1))
        context.sleep("first", 1)
        context.write("b" * (1 + excess))
        context.sleep("second", 1)
        context.write("c" * excess)

    job = handler.enqueue()

    assert watch(job)[1:] == ["b", ""]
    output = job.read_output()
    assert output.is_cut == job.read_output(output.position).is_cut == bool(excess)
    assert job.status == "completed"


def test_a_batch_may_need_several_statements(declare):
    @declare(chunk=3)
    def handler(jobs: list[ChunkedJob]):
        for one in jobs:
            one.write("é" * MAX_OUTPUT)

    for _ in range(3):
        handler.enqueue()

    assert [len(run.output) for run in run_jobs()] == [MAX_OUTPUT] * 3
    with connection.cursor() as cursor:
        cursor.execute("SELECT count(DISTINCT cmin::text) FROM pgjobs_output")
        assert cursor.fetchone() == (3,)


def call_twice(get_result):
    def middleware(context):
        with suppress(Broken):
            return get_result(context)
        return get_result(context)

    return middleware


def test_middleware_can_call_a_failed_workflow_again(declare, settings):
    settings.PGJOBS = {"MIDDLEWARE": [f"{__name__}.call_twice"]}
    failures = [False, True]

    @declare
    def handler(context: JobContext):
        context.step("a", lambda: say(context, "a", fails=failures.pop()))

    handler.enqueue()

    assert run_jobs()[0].output == "aa"
