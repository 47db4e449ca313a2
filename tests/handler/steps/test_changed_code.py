"""A workflow whose code has changed stops before an effect, instead of repeating or missing it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial

import pytest
from django.urls import reverse

from django_pgjobs import Breaker, Snooze, get_job, operations
from django_pgjobs.exceptions import StepError, StepOrderError
from django_pgjobs.models import Breaker as BreakerRow
from django_pgjobs.models.internal import OutcomeCount
from django_pgjobs.models.steps import JobStep
from django_pgjobs.testing import advance, run_jobs

from .suspending import begin_deploy, last_error, run_to_end

pytestmark = pytest.mark.django_db


def test_jobs_that_have_stored_different_names_finish_as_the_reference_advises(declare):
    paid, names = [], ["charge"]

    @declare
    def refund(context):
        stored = get_job(context.id).steps()
        name = names[0] if names else "charge" if "charge" in stored else "pay"
        context.step(name, lambda: paid.append(context.id))
        context.sleep("survey", 60)

    jobs = []
    for deployed in (["charge"], ["pay"], []):
        names[:] = deployed
        jobs.append(refund.enqueue())
        run_jobs()
    run_to_end()

    assert paid == [job.id for job in jobs]
    assert {job.status for job in jobs} == {"completed"}


class Shop:
    """A job whose code is a text: each word is a step, or a day's sleep if it starts with ~.

    ``change?new:old`` is the step ``new`` if the patch ``change`` applies, and otherwise ``old``.
    """

    def __init__(self, declare, *, is_async):
        self.declare = declare
        self.is_async = is_async
        self.effects = []
        self.code = ""

    def start(self, code, **options):
        def in_thread(context):
            assert list(self._run(context).__await__()) == []

        async def in_loop(context):
            await self._run(context)

        self.code = code
        handler = in_loop if self.is_async else in_thread
        self.job = self.declare(name="order", **options)(handler).enqueue()
        run_jobs()

    def deploy(self, code):
        """Return the job's status and its effects after a few days with other code."""
        self.code = code
        for _ in range(3):
            advance("1d")
            run_jobs(raise_errors=False)
        return get_job(self.job.id).status, " ".join(self.effects)

    async def _run(self, context):
        async def call(method, *arguments):
            if self.is_async:
                return await getattr(context, f"a{method}")(*arguments)
            return getattr(context, method)(*arguments)

        try:
            for word in self.code.split():
                change, _, choices = word.rpartition("?")
                name, _, old = choices.partition(":")
                if change and not await call("patched", change):
                    name = old
                if name.startswith("~"):
                    await call("sleep", name, "1d")
                elif name:
                    await call("step", name, partial(self.effects.append, name))
        except Exception:
            self.effects.append("refund")
            raise


@pytest.fixture(params=[False, True], ids=["sync", "async"])
def shop(request, declare):
    return Shop(declare, is_async=request.param)


@pytest.mark.quick
@pytest.mark.parametrize(
    "code", ["reserve pay ~nap ship", "reserve notify charge ~nap ship", "reserve ~wait charge"]
)
def test_a_new_step_before_a_stored_one_waits_for_a_rollback(shop, code):
    shop.start("reserve charge ~nap ship")

    assert shop.deploy(code) == ("failed", "reserve charge")
    assert "'charge'" in get_job(shop.job.id).error
    assert shop.deploy("reserve charge ~nap ship") == ("completed", "reserve charge ship")


@pytest.mark.parametrize(
    ("code", "effects"),
    [
        ("b a ~nap c", "a b c"),
        ("b ~nap c", "a b c"),
        ("a ~nap c", "a b c"),
        ("a b c", "a b c"),
        ("a b ~other c", "a b c"),
        ("a b new ~nap c", "a b new c"),
        ("a b ~nap new renamed", "a b new renamed"),
    ],
)
def test_a_change_that_repeats_nothing_completes(shop, code, effects):
    shop.start("a b ~nap c")

    assert shop.deploy(code) == ("completed", effects)


def test_a_finished_wait_that_is_renamed_does_not_start_over(shop):
    shop.start("~first ~second a")
    advance("1d")
    run_jobs()

    assert shop.deploy("~renamed ~second a") == ("failed", "")


@pytest.mark.parametrize("options", [{"max_attempts": 1}, {"max_attempts": 2}])
def test_no_hook_runs_even_after_the_last_attempt(shop, declare, options):
    @declare
    def hook():
        shop.effects.append("hook")

    shop.start("charge ~nap", on_failure=hook, **options)

    assert shop.deploy("pay ~nap") == ("dead", "charge")
    assert "patched" in last_error(shop.job)


def test_the_jobs_retry_policy_and_breaker_do_not_see_the_error(shop):
    breaker = Breaker("bank", minimum=1)
    shop.start("charge ~nap", discard_on=[Exception], breaker=breaker)

    assert shop.deploy("pay ~nap") == ("failed", "charge")
    assert BreakerRow.objects.get(name="bank").state == "closed"
    assert not OutcomeCount.objects.filter(failures__gt=0).exists()


def test_a_test_gets_the_error(shop):
    shop.start("charge ~nap")
    shop.code = "pay ~nap"
    advance("1d")

    with pytest.raises(StepOrderError, match=r"'pay'.*'charge'"):
        run_jobs()


class TestPatched:
    @pytest.mark.quick
    def test_a_job_that_is_past_the_change_keeps_its_path(self, shop):
        shop.start("charge ~nap ship ~rest")

        assert shop.deploy("v2?pay:charge ~nap ship ~rest") == ("completed", "charge ship")

    def test_a_job_that_is_asleep_at_the_next_wait_is_past_it(self, shop):
        shop.start("charge ~nap ship")

        assert shop.deploy("charge notify?notify ~nap ship") == ("completed", "charge ship")

    def test_a_job_that_is_before_it_takes_the_new_path_in_every_replay(self, shop):
        shop.start("charge ~nap ship ~rest")

        code = "charge ~nap v2?send:ship ~rest v2?new:old"
        assert shop.deploy(code) == ("completed", "charge send new")

    def test_so_does_a_new_job(self, shop):
        shop.start("v2?pay:charge ~nap")

        assert shop.deploy(shop.code) == ("completed", "pay")

    def test_its_answer_does_not_count_as_catching_up(self, shop):
        shop.start("charge ~nap")

        assert shop.deploy("v2?notify pay ~nap") == ("failed", "charge")

    def test_deleting_the_call_blocks_nothing(self, shop):
        shop.start("pay v2? ~nap ship")

        assert shop.deploy("pay new ~nap ship") == ("completed", "pay new ship")

    def test_the_answer_is_shown(self, shop, admin_client):
        shop.start("v2?pay ~nap")

        patch = shop.job.steps()["patched(v2)"]
        page = admin_client.get(
            reverse("admin:django_pgjobs_activejob_change", args=[shop.job.id])
        )

        assert (patch.kind, patch.result) == ("patch", True)
        assert b"patched(v2)" in page.content

    def test_a_redrive_from_an_earlier_step_asks_again(self, shop):
        shop.start("reserve charge ~nap")
        shop.code = "reserve v2?pay:charge ~nap ~rest"
        advance("1d")
        run_jobs()
        shop.job.cancel()

        operations.redrive_from_step(shop.job.id, "reserve")

        assert shop.deploy(shop.code) == ("completed", "reserve charge reserve pay")

    def test_it_is_refused_in_a_step(self, declare):
        @declare
        def flow(context):
            context.step("a", lambda: context.patched("b"))

        flow.enqueue()

        with pytest.raises(StepError, match="inside"):
            run_jobs()

    def test_another_branchs_failure_does_not_overtake_the_patched_step(self, declare):
        charged = []

        @declare
        async def both(context):
            async def left():
                await context.astep("reserve", int)
                if await context.apatched("v2"):
                    await context.astep("charge", lambda: charged.append(context.id))

            with suppress(ZeroDivisionError):
                await asyncio.gather(left(), context.astep("mail", lambda: 1 / 0))

        # It is a race, which more than half of the jobs would lose.
        jobs = [both.enqueue() for _ in range(10)]
        run_to_end()

        assert sorted(charged) == [job.id for job in jobs]

    def test_a_branch_that_lags_in_the_replay_is_past_it_too(self, declare):
        answers = []

        @declare
        async def both(context):
            async def late():
                if context.claims > 1:
                    await first_is_done.wait()
                    answers.append(await context.apatched("v2"))
                await context.astep("late", int)

            async def first():
                await context.astep("first", int)
                first_is_done.set()

            first_is_done = asyncio.Event()
            await asyncio.gather(late(), first())
            await context.asleep("nap", 60)

        both.enqueue()
        run_to_end()

        assert answers == [False]


class TestUnchangedCode:
    def test_a_step_may_be_added_before_a_skipped_one(self, declare):
        effects = []

        @declare
        def flow(context):
            if context.claims > 1:
                context.skip_unfinished_steps("b")
                context.step("a", partial(effects.append, "a"))
            context.step("b", partial(effects.append, "b"))
            context.sleep("nap", 60)

        job = flow.enqueue()
        run_to_end()

        assert (job.status, effects) == ("completed", ["b", "a"])

    def test_a_loop_resumes_from_its_checkpoint(self, declare):
        effects = []

        @declare
        def export(context):
            for page in range(context.cursor or 0, 3):
                context.step(f"page {page}", partial(effects.append, page))
                context.save_cursor(page + 1)
                raise Snooze(60)

        job = export.enqueue()
        run_to_end()

        assert (job.status, effects) == ("completed", [0, 1, 2])

    @pytest.mark.parametrize("is_known", [True, False], ids=["today", "stored by 0.15"])
    @pytest.mark.parametrize("own", ["stored", "new"])
    def test_a_branch_is_slow_to_reach_its_stored_step(self, declare, own, is_known):
        """``own`` is the step that the handler's own task calls."""

        @declare
        async def flow(context):
            new_is_done = asyncio.Event()

            async def stored():
                if context.claims > 1:
                    await new_is_done.wait()
                await context.astep("stored", int)

            async def new():
                if context.claims > 1:
                    await context.astep("new", int)
                    new_is_done.set()

            here, there = (stored, new) if own == "stored" else (new, stored)
            task = asyncio.create_task(there())
            await here()
            await task
            if context.claims == 1:
                raise Snooze(60)

        job = flow.enqueue()
        run_jobs()
        if not is_known:
            JobStep.objects.update(is_parallel=None)
        advance(60)
        run_jobs()

        assert job.status == "completed"

    def test_a_step_that_0_15_has_stored_protects_a_synchronous_handler(self, declare):
        shop = Shop(declare, is_async=False)
        shop.start("charge ~nap")
        JobStep.objects.update(is_parallel=None)

        assert shop.deploy("pay ~nap") == ("failed", "charge")

    def test_a_postponed_new_step_is_checked_before_it_is_stored(self, declare):
        @declare
        def flow(context):
            if context.claims == 2:
                begin_deploy(context)
            context.step("charge" if context.claims == 1 else "pay", int)
            context.sleep("nap", 60)

        job = flow.enqueue()
        run_to_end()

        assert (job.status, list(job.steps())) == ("failed", ["charge", "nap"])
