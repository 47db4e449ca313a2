"""The text of a failed try gives way to that of a retry or a fallback."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from django.db import connection

from django_pgjobs import JobContext, get_job
from django_pgjobs.handler.output import MAX_OUTPUT
from django_pgjobs.models.internal import OutputPiece
from django_pgjobs.testing import run_jobs
from tests.app.jobs import Broken
from tests.output.watching import say, watch

pytestmark = pytest.mark.django_db


def stored(context, after=None):
    context._output.flush()
    return get_job(context.id).read_output(after)


def step_in_thread(context, name, *, pool=None, fails=False):
    async def run():
        await asyncio.get_running_loop().run_in_executor(
            pool, lambda: say(context, f"{name}{context.claims}", fails=fails)
        )

    return run


def test_any_thread_writes_for_the_only_async_step(declare):
    @declare
    async def handler(context: JobContext):
        with ThreadPoolExecutor() as pool:
            run = step_in_thread(context, "a", pool=pool, fails=context.claims == 1)
            await context.astep("a", run, max_attempts=2)

    assert watch(handler.enqueue()) == ["a1", "^a2"]


def test_the_default_executor_tells_concurrent_steps_apart(declare):
    @declare
    async def handler(context: JobContext):
        both = asyncio.Barrier(2 if context.claims == 1 else 1)

        async def run(name, *, fails=False):
            await both.wait()
            try:
                await step_in_thread(context, name, fails=fails)()
            finally:
                await both.wait()

        await asyncio.gather(
            context.astep("a", lambda: run("a", fails=context.claims == 1), max_attempts=2),
            context.astep("b", lambda: run("b")),
        )

    assert watch(handler.enqueue())[-1] == "^b1a2"


def test_the_handler_does_not_write_for_a_step_that_runs_beside_it(declare):
    @declare
    async def handler(context: JobContext):
        begun, written = asyncio.Event(), asyncio.Event()

        async def run():
            begun.set()
            await written.wait()
            context.discard_output()

        step = asyncio.create_task(context.astep("a", run))
        await begun.wait()
        context.write("own")
        written.set()
        await step

    assert watch(handler.enqueue()) == ["own"]


def test_a_reader_starts_over_once_after_a_discard(declare):
    @declare
    def handler(context: JobContext):
        context.write("bad")
        first = stored(context)
        context.write("unsaved")
        context.discard_output()
        context.write("go")
        second = stored(context, first.position)
        print("od", end="", file=context, flush=True)
        return [[one.text, one.is_restart] for one in (second, stored(context, second.position))]

    job = handler.enqueue()

    assert run_jobs()[0].output == "good"
    assert job.result == [["go", True], ["od", False]]
    assert {piece.text for piece in OutputPiece.objects.all()} == {"", "go", "od"}


def test_a_fallback_replaces_only_the_failed_step_and_survives_replays(declare):
    @declare
    def handler(context: JobContext):
        context.step("title", lambda: say(context, "title"))
        context.write(": ")
        try:
            context.step("first", lambda: say(context, "bad", fails=True))
        except Broken:
            context.write("oops")
            context.discard_output()
            context.write("(fallback) ")
            context.step("second", lambda: say(context, "good"))
        for name in "12":
            context.sleep(name, 1)
            context.write(name)

    assert watch(handler.enqueue()) == ["title: (fallback) good", "1", "2"]


def test_a_later_attempt_can_discard_the_text_of_a_failed_step(declare):
    @declare
    def handler(context: JobContext):
        with suppress(Broken):
            context.step("first", lambda: say(context, "bad", fails=True))
        context.sleep("pause", 1)
        context.discard_output()
        context.write("good")

    assert watch(handler.enqueue()) == ["bad", "^good"]


def test_a_step_discards_only_its_own_text(declare):
    @declare
    def handler(context: JobContext):
        def answer():
            for text in ("bad", "worse"):
                context.write(text)
                context.discard_output()
            context.write("good")

        context.write("<")
        context.step("a", answer)

    assert watch(handler.enqueue()) == ["<good"]


def test_discarded_text_frees_its_room(declare):
    @declare
    def handler(context: JobContext):
        context.write("x" * 3 * MAX_OUTPUT)
        cut = stored(context)
        context.discard_output()
        context.write("good")
        return [cut.is_cut, stored(context, cut.position).is_cut]

    job = handler.enqueue()

    assert run_jobs()[0].output == "good"
    assert job.result == [True, False]


def test_output_stays_cut_if_a_kept_step_has_lost_text(declare):
    @declare
    def handler(context: JobContext):
        with suppress(Broken):
            context.step("a", lambda: say(context, "x" * 3 * MAX_OUTPUT, fails=True))
        context.step("b", lambda: say(context, "lost"))
        context.discard_output()

    job = handler.enqueue()

    assert watch(job) == [""]
    assert job.read_output().is_cut


def test_discarding_is_bounded(declare):
    @declare
    def handler(context: JobContext):
        for _ in range(11):
            context.write("x" * MAX_OUTPUT)
            context.discard_output()

    handler.enqueue()

    with pytest.raises(RuntimeError, match="10,000,000"):
        run_jobs()


def test_an_attempt_without_its_lease_discards_nothing(declare):
    @declare
    def handler(context: JobContext):
        context.write("kept")
        stored(context)
        connection.cursor().execute("UPDATE jobs_active SET fence_token = fence_token + 1")
        context.discard_output()

    handler.enqueue()

    assert run_jobs(raise_errors=False)[0].output == "kept"
