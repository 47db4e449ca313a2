"""A replay must reach every step that an earlier attempt has left unfinished."""

from __future__ import annotations

import asyncio
from functools import partial
from math import inf

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.urls import reverse

from django_pgjobs import JobContext, Snooze, get_job, operations
from django_pgjobs.exceptions import JobTimeout, StepError
from django_pgjobs.models.steps import JobStep, current_waits, unreached_steps
from django_pgjobs.store.cached_plans import PLAIN_RUNS
from django_pgjobs.testing import advance, run_jobs

from .suspending import begin_deploy, last_error, run_to_end

pytestmark = pytest.mark.django_db

FAULTS = ["error", "step retry", "deploy", "snooze", "timeout", "cancellation"]


def unreached():
    return sorted(unreached_steps().values_list("name", flat=True))


def fail_once(error=ConnectionError):
    errors = [error]

    def call():
        if errors:
            raise errors.pop()

    return call


class Billing:
    """Invoices and charges customers. The fault strikes once, at the second."""

    def __init__(self, declare, fault, customers=2):
        self.fault, self.reads_in_step = fault, False
        self.uninvoiced, self.charged = [1, 2, 3][:customers], []

        @declare(max_attempts=3)
        def bill(context: JobContext):
            read = self.uninvoiced.copy
            options = {"max_attempts": 2} if fault == "step retry" else {}
            for pk in context.step("read", read) if self.reads_in_step else read():
                context.step(f"invoice {pk}", partial(self.invoice, context, pk), atomic=True)
                context.step(f"charge {pk}", partial(self.charge, context, pk), **options)

        self.job = bill.enqueue()

    def invoice(self, context, pk):
        self.uninvoiced.remove(pk)
        if pk == 2 and self.fault == "deploy":
            begin_deploy(context)
        if pk == 2 and self.fault == "cancellation":
            self.job.cancel()

    def charge(self, context, pk):
        if pk == 2 and self.fault not in {None, "deploy", "cancellation"}:
            fault, self.fault = self.fault, None
            if fault == "timeout":
                context._expires_at = -inf
                raise JobTimeout
            raise Snooze(1) if fault == "snooze" else ConnectionError
        self.charged.append(pk)

    def run(self):
        run_to_end()
        if self.job.status == "cancelled":
            operations.redrive(self.job.id)
            run_to_end()
        return get_job(self.job.id).status, self.charged, unreached()


@pytest.mark.parametrize("fault", FAULTS)
def test_a_step_that_a_replay_misses_makes_the_job_dead(declare, fault):
    billing = Billing(declare, fault)

    assert billing.run() == ("dead", [1], ["charge 2"])
    assert "'charge 2'" in last_error(billing.job)
    assert "skip_unfinished_steps()" in last_error(billing.job)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_replay_does_not_go_on_past_a_step_that_it_misses(declare, fault):
    billing = Billing(declare, fault, customers=3)

    assert billing.run() == ("dead", [1], [])
    assert "'invoice 3' before its stored step 'charge 2'" in last_error(billing.job)


@pytest.mark.parametrize("fault", FAULTS)
def test_a_loop_over_rows_that_a_step_has_read_is_complete(declare, fault):
    billing = Billing(declare, fault, customers=3)
    billing.reads_in_step = True

    assert billing.run() == ("completed", [1, 2, 3], [])


@pytest.mark.parametrize("fault", ["error", "deploy"])
def test_a_redrive_with_corrected_code_finishes_the_step(declare, fault):
    billing = Billing(declare, fault)
    billing.run()

    billing.uninvoiced = [1, 2, 3]
    operations.redrive(billing.job.id)

    assert billing.run() == ("completed", [1, 2, 3], [])
    assert not JobStep.objects.filter(unreached_at__isnull=False).exists()


@pytest.mark.parametrize("step", ["invoice 1", "charge 2"])
def test_a_redrive_from_a_step_still_expects_the_unreached_one(declare, step):
    billing = Billing(declare, "error")
    billing.run()

    operations.redrive_from_step(billing.job.id, step)

    assert billing.run() == ("dead", [1], sorted({step, "charge 2"}))


@pytest.mark.parametrize("is_guarded", [True, False])
def test_a_redrive_expects_its_first_step_but_not_an_undo(declare, is_guarded):
    calls = []
    fly = fail_once()

    @declare(max_attempts=1)
    def trip(context: JobContext):
        if is_guarded and calls:
            return
        context.step("hotel", partial(calls.append, "hotel"))
        try:
            context.step("flight", fly)
        except ConnectionError:
            context.step("cancel hotel", fail_once())

    job = trip.enqueue()
    run_to_end()
    operations.redrive_from_step(job.id, "hotel")
    run_to_end()

    expected = ("dead", 1, ["hotel"]) if is_guarded else ("completed", 2, [])
    assert (get_job(job.id).status, len(calls), unreached()) == expected


def test_a_postponed_step_is_neither_a_wait_nor_shown_to_hooks(declare):
    billing = Billing(declare, "deploy")

    run_jobs()

    assert JobStep.objects.get(name="charge 2").result is None
    assert not current_waits().exists()
    assert list(billing.job.steps()) == ["invoice 1", "charge 1", "invoice 2"]


@pytest.fixture(params=["sync", "async"])
def checkout(request, declare):
    """Return a function that enqueues a job whose replay returns before its first step."""

    def enqueue(before_return=lambda context: None):
        reserved, charge = [], fail_once()

        def in_thread(context: JobContext):
            if reserved:
                return before_return(context)
            context.step("reserve", lambda: reserved.append(True))
            return context.step("charge", charge)

        async def in_loop(context: JobContext):
            if reserved:
                return before_return(context)
            await context.astep("reserve", lambda: reserved.append(True))
            return await context.astep("charge", charge)

        return declare(in_thread if request.param == "sync" else in_loop).enqueue()

    return enqueue


def test_a_return_before_the_first_step_makes_the_job_dead(checkout):
    job = checkout()
    run_to_end()

    assert (job.status, unreached()) == ("dead", ["charge"])


@pytest.mark.parametrize(
    ("names", "status"), [((), "completed"), (("charge",), "completed"), (("other",), "dead")]
)
def test_a_handler_can_end_early_on_purpose(checkout, names, status):
    job = checkout(lambda context: context.skip_unfinished_steps(*names))
    run_to_end()

    assert (job.status, bool(unreached())) == (status, status == "dead")


def test_a_redrive_that_ends_early_on_purpose_clears_the_mark(checkout):
    is_corrected = []
    job = checkout(lambda context: context.skip_unfinished_steps() if is_corrected else None)
    run_to_end()
    assert unreached() == ["charge"]

    is_corrected.append(True)
    operations.redrive(job.id)
    run_jobs()

    assert (get_job(job.id).status, unreached()) == ("completed", [])


class TestHook:
    @pytest.fixture
    def onboard(self, declare):
        """Return a function that runs a workflow, which a deploy replaces after its first step."""
        self.effects = []

        @declare
        def close_account():
            self.effects.append("closed")

        def run(replay):
            @declare(on_failure=close_account, max_attempts=2)
            def onboard(context: JobContext):
                if context.claims > 1:
                    return replay(context)
                context.step("account", partial(begin_deploy, context))
                return context.step("laptop", pytest.fail)

            job = onboard.enqueue()
            run_to_end()
            assert job.status == "dead"
            return job

        return run

    @pytest.mark.parametrize("has_steps", [True, False])
    def test_it_does_not_undo_the_work_of_a_handler_that_has_returned(
        self, onboard, admin_client, has_steps
    ):
        job = onboard(lambda context: has_steps and context.step("account", int))

        assert self.effects == []
        assert "No on_failure hook runs" in last_error(job)
        overview = admin_client.get(reverse("admin:app_list", args=["django_pgjobs"]))
        assert ".onboard" in str(overview.context["problems"])

    def test_it_runs_after_a_failure_that_leaves_a_step_unreached(self, onboard):
        onboard(lambda context: 1 / 0)

        assert self.effects == ["closed"]

    def test_it_runs_after_another_step_error(self, onboard):
        onboard(lambda context: context.step("laptop", object))

        assert self.effects == ["closed"]


def test_only_names_can_be_skipped():
    with pytest.raises(StepError, match=r"\['charge'\]"):
        JobContext(id=1, name="a").skip_unfinished_steps(["charge"])


def swallow_errors(get_result):
    def middleware(context):
        try:
            return get_result(context)
        except StepError:
            return None

    return middleware


def test_middleware_cannot_complete_the_job(declare, settings):
    settings.PGJOBS = {**settings.PGJOBS, "MIDDLEWARE": [f"{__name__}.swallow_errors"]}

    assert Billing(declare, "error").run()[0] == "dead"


class TestCorrectPrograms:
    def test_a_return_instead_of_a_wait_and_of_a_finished_step(self, declare):
        @declare
        def drip(context: JobContext):
            if context.claims > 1:
                return
            context.step("welcome", int)
            context.sleep("pause", 60)
            context.step("reminder", pytest.fail)

        job = drip.enqueue()
        run_to_end()

        assert (job.status, unreached()) == ("completed", [])

    @pytest.mark.parametrize("fault", ["error", "deploy"])
    def test_a_loop_whose_single_step_sends_and_marks_each_row(self, declare, fault):
        unsent, connect = [1, 2, 3], fail_once()

        def send(context, pk):
            if pk == 2:
                connect() if fault == "error" else begin_deploy(context)
            unsent.remove(pk)

        @declare
        def mail(context: JobContext):
            for pk in unsent.copy():
                context.step(f"send {pk}", partial(send, context, pk))

        job = mail.enqueue()
        run_to_end()

        assert (job.status, unsent, unreached()) == ("completed", [], [])

    def test_polling_in_the_first_step_ends_early_on_purpose(self, declare):
        @declare
        def poll(context: JobContext):
            if context.claims > 1:
                return context.skip_unfinished_steps()
            return context.step("poll", fail_once(Snooze(1)))

        job = poll.enqueue()
        run_to_end()

        assert (job.status, unreached()) == ("completed", [])

    def test_a_fallback_that_a_timeout_has_prevented(self, declare):
        def call(context):
            if context.claims == 1:
                context._expires_at = -inf
                raise JobTimeout

        @declare
        def book(context: JobContext):
            context.step("hotel", int)
            try:
                context.step("flight", partial(call, context))
            except Exception:
                context.step("undo", pytest.fail)

        job = book.enqueue()
        run_to_end()

        assert (job.status, unreached()) == ("completed", [])

    def test_a_cleanup_that_a_cancellation_has_prevented(self, declare):
        @declare
        def copy(context: JobContext):
            context.step("copy", lambda: get_job(context.id).cancel())
            if context.is_cancelled:
                context.step("clean up", pytest.fail)

        job = copy.enqueue()
        run_jobs()
        operations.redrive(job.id)
        run_jobs()

        assert (get_job(job.id).status, unreached()) == ("completed", [])

    def test_a_race_that_a_failing_step_loses(self, declare):
        @declare
        async def race(context: JobContext):
            await context.astep("first", int)
            calls = (
                context.astep("call", lambda: 1 / 0, max_attempts=9, backoff="1d"),
                context.areceive("stop"),
            )
            _, pending = await asyncio.wait(
                map(asyncio.ensure_future, calls), return_when=asyncio.FIRST_COMPLETED
            )
            for task in pending:
                task.cancel()

        job = race.enqueue()
        run_jobs()
        job.send("stop")
        advance("1d")
        run_to_end()

        assert (job.status, unreached()) == ("completed", [])


class TestStart:
    @pytest.mark.parametrize("atomic", [False, True])
    def test_a_step_is_stored_before_its_function_runs(self, declare, atomic):
        """So a replay must come back to it after a crash."""

        def list_open():
            return list(JobStep.objects.filter(result=None).values_list("name", flat=True))

        @declare
        def bill(context: JobContext):
            return [context.step(name, list_open, atomic=atomic) for name in ("first", "second")]

        job = bill.enqueue()
        run_jobs()

        assert job.result == [["first"], ["second"]]

    @pytest.mark.parametrize("steps", [1, PLAIN_RUNS + 2], ids=["statement", "cached plan"])
    def test_only_the_start_of_an_ordinary_step_skips_the_flush(self, tables, declare, steps):
        @declare
        def flow(context: JobContext):
            for number in range(steps):
                context.step(f"plain {number}", int)
            context.step("atomic", int, atomic=True)
            context.step("once", int, max_attempts=1)
            with connection.cursor() as cursor:
                cursor.execute("SHOW synchronous_commit")
                return cursor.fetchone()[0]

        job = flow.enqueue()
        with connection.cursor() as cursor:
            cursor.execute(NOTE_COMMITS)
            try:
                run_jobs()
                cursor.execute("SELECT DISTINCT * FROM commits")
                commits = {(name, is_start): mode for name, is_start, mode in cursor}
            finally:
                cursor.execute("DROP TABLE commits; DROP FUNCTION note_commit CASCADE; RESET ALL")

        skipped = {key for key, mode in commits.items() if mode == "off"}
        assert skipped == {(name, True) for name in job.steps() if name != "once"}
        assert (commits["once", True], job.result) == ("on", "local")


NOTE_COMMITS = """
SET synchronous_commit = local;
CREATE TABLE commits (name text, is_start boolean, mode text);
CREATE FUNCTION note_commit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO commits
    VALUES (NEW.name, NEW.result IS NULL, current_setting('synchronous_commit'));
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER note_commit AFTER INSERT OR UPDATE ON pgjobs_steps INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION note_commit()
"""


def without_database(get_result):
    def refuse(*args):
        pytest.fail("The job's success waits for the database.")

    def middleware(context):
        with connection.execute_wrapper(refuse):
            return get_result(context)

    return middleware


@pytest.mark.parametrize("error", [ConnectionError, Snooze(1)])
def test_a_retry_without_steps_needs_no_database_to_succeed(declare, settings, error):
    middleware = [f"{__name__}.without_database"]
    settings.PGJOBS = {**settings.PGJOBS, "MIDDLEWARE": middleware}
    connect, uploads = fail_once(error), []

    @declare
    def export(context: JobContext):
        connect()
        uploads.append(context.claims)

    job = export.enqueue()
    run_to_end()

    assert (job.status, uploads) == ("completed", [2])


def test_an_ordinary_step_costs_a_statement_at_its_start_and_one_at_its_end(declare):
    @declare
    def flow(context: JobContext):
        context.step("a", int)
        context.step("b", int, max_attempts=2)
        context.step("c", int, max_attempts=1, atomic=True)

    flow.enqueue()
    with CaptureQueriesContext(connection) as queries:
        run_jobs()

    # The call of a cached plan doesn't name the table.
    sent = [query["sql"] for query in queries]
    # Two for each step, and one that looks for unread messages at the end.
    assert sum("pgjobs_steps" in sql or "_step_" in sql for sql in sent) == 7
