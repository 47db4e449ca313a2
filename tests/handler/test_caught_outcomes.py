"""``except Exception`` doesn't swallow Retry, Snooze or Cancel, except where they are errors."""

from __future__ import annotations

import asyncio
import json
import pickle
from contextlib import suppress

import pytest
from django.urls import path, set_urlconf

from django_pgjobs import Cancel, JobContext, LimitExhausted, Retry, Snooze, signals
from django_pgjobs.models.steps import JobStep
from django_pgjobs.outcomes import as_error
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

OUTCOMES = {
    "failed": lambda: Retry("Busy."),
    "retryable": lambda: Snooze("1h"),
    "cancelled": lambda: Cancel("Refunded."),
}


def run_to_end():
    for _ in range(4):
        run_jobs(raise_errors=False)
        advance("2h")


@pytest.mark.parametrize("status", OUTCOMES)
def test_a_handler_that_logs_its_errors_keeps_its_outcome(declare, status):
    @declare
    def capture():
        # As a job of a site with several URLconfs does.
        set_urlconf(__name__)
        with suppress(Exception):
            raise OUTCOMES[status]()

    job = capture.enqueue()
    ship = noop.using(after=job).enqueue()
    run_jobs(raise_errors=False)

    assert job.status == status
    assert ship.status != "completed"


def test_an_exhausted_limit_is_not_swallowed(declare):
    @declare
    def call():
        with suppress(Exception):
            raise LimitExhausted("bank", 60)

    job = call.enqueue()
    run_jobs()

    assert job.status == "retryable"


def test_an_outcome_is_still_caught_by_its_name(declare):
    @declare
    def capture():
        with suppress(Snooze):
            raise Snooze("1h")

    job = capture.enqueue()
    run_jobs()

    assert job.status == "completed"


@pytest.mark.parametrize("status", OUTCOMES)
@pytest.mark.parametrize("has_error", [False, True])
def test_an_outcome_in_a_task_group_counts_unless_it_would_hide_an_error(
    declare, status, has_error
):
    async def fail(error):
        raise error

    @declare
    async def capture():
        # Not suppress(), which takes the error out of the group from Python 3.12 on.
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(fail(OUTCOMES[status]()))
                group.create_task(fail(KeyError() if has_error else OUTCOMES[status]()))
        except Exception:
            return

    job = capture.enqueue()
    run_jobs(raise_errors=False)

    assert job.status == ("failed" if has_error else status)


def refund(request):
    raise Cancel("From shared code.")


urlpatterns = [path("", refund)]


@pytest.mark.urls(__name__)
def test_in_a_view_it_gives_the_error_page(client):
    client.raise_request_exception = False

    assert client.get("/").status_code == 500
    assert not isinstance(Cancel(), Exception)


def test_a_signal_receiver_has_no_say_in_the_outcome():
    def receive(**kwargs):
        raise Cancel

    signals.job_started.connect(receive)
    job = noop.enqueue()
    try:
        run_jobs()
    finally:
        signals.job_started.disconnect(receive)

    assert job.status == "completed"


def test_as_an_error_it_is_pickled_as_itself():
    copy = pickle.loads(pickle.dumps(as_error(Snooze(5))))  # noqa: S301

    assert (type(copy), copy.delay.seconds) == (Snooze, 5)


class TestSagas:
    @pytest.fixture
    def effects(self):
        return []

    @pytest.fixture
    def saga(self, declare, effects):
        def build(error, **step_options):
            def ship():
                effects.append("ship")
                raise error()

            @declare(max_attempts=2)
            def order(context: JobContext):
                try:
                    context.step("ship", ship, **step_options)
                except Exception:
                    context.sleep("grace", "1h")
                    context.step("refund", lambda: effects.append("refund"))
                    raise

            return order.enqueue()

        return build

    @pytest.mark.parametrize(
        ("error", "options", "tries", "status"),
        [
            (Cancel, {}, 1, "cancelled"),
            (Retry, {"max_attempts": 3}, 3, "dead"),
            (Retry, {}, 2, "dead"),
        ],
    )
    def test_a_step_that_is_not_tried_again_is_compensated(
        self, saga, effects, *, error, options, tries, status
    ):
        job = saga(error, **options)

        run_to_end()

        assert (effects, job.status) == (["ship"] * tries + ["refund"], status)

    def test_a_step_that_snoozes_is_not_compensated(self, saga, effects):
        saga(lambda: Snooze("1h"))

        run_to_end()

        assert effects == ["ship"] * 4

    def test_a_failure_that_the_last_release_recorded_is_caught_again(self, saga, effects):
        job = saga(Cancel)
        run_jobs()
        step = JobStep.objects.filter(name="ship")
        classes = ["django_pgjobs.outcomes.Cancel", "builtins.Exception", "builtins.BaseException"]
        step.update(error=json.dumps(json.loads(step.get().error) | {"classes": classes}))

        run_to_end()

        assert (effects, job.status) == (["ship", "refund"], "cancelled")

    def test_a_replay_takes_the_same_except_clause(self, declare):
        def busy():
            raise Retry

        @declare
        def order(context: JobContext):
            try:
                with suppress(Exception):
                    context.step("ship", busy)
            except Retry:
                context.sleep("grace", "1h")
                return "by name"

        as_error(Retry())
        job = order.enqueue()
        run_to_end()

        assert job.result == "by name"


class TestChunks:
    @pytest.fixture
    def run_chunk(self, declare):
        def run(end, **options):
            @declare(chunk=10, **options)
            def index(jobs):
                for job in jobs:
                    try:
                        if job.arguments["number"] == 1:
                            end(job)
                        else:
                            job.complete()
                    except Exception as error:
                        job.end(error)

            handles = [index.enqueue(number=number) for number in range(4)]
            run_to_end()
            return [handle.status for handle in handles]

        return run

    @staticmethod
    def cancel(job):
        raise Cancel("The product was deleted.")

    def test_a_raised_cancel_reaches_only_its_own_job(self, run_chunk):
        assert run_chunk(self.cancel) == ["completed", "cancelled", "completed", "completed"]

    def test_jobs_that_run_once_are_dead_instead_of_cancelled(self, run_chunk):
        assert run_chunk(self.cancel, max_attempts=1) == ["completed", "dead", "dead", "dead"]

    def test_ending_a_job_splits_nothing(self, run_chunk):
        statuses = run_chunk(lambda job: job.end(Cancel()), max_attempts=1)

        assert statuses == ["completed", "cancelled", "completed", "completed"]
