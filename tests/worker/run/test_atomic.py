"""Exactly once for what an atomic job does in the database."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from django.contrib.auth.models import Group
from django.db import connections, transaction

from django_pgjobs import JobContext, Retry, signals
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.pools import THREADS
from django_pgjobs.definitions.privacy.removal import clean_arguments_of
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import JobStatus, Outcome
from django_pgjobs.store.connections import poolers
from django_pgjobs.store.connections.stateless import warn_of_unusable_function
from django_pgjobs.store.finish.finishing import RecordedSuccess, Success
from django_pgjobs.store.run import handlers
from django_pgjobs.store.sql.plans import function_name
from django_pgjobs.worker.attempts import Attempt
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests import factories
from tests.fixtures.workers import wait_until
from tests.invariants import check_invariants
from tests.store import rows
from tests.worker.claims import claimer
from tests.worker.running import run_attempt

pytestmark = pytest.mark.quick

DEFERRED_TRIGGER = """
    CREATE TEMPORARY TABLE orders ();
    CREATE FUNCTION pg_temp.note_settings() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO auth_group (name)
        VALUES (current_setting('plan_cache_mode') || ' ' || current_setting('enable_bitmapscan'));
        RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER noted AFTER INSERT ON orders INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION pg_temp.note_settings();
    INSERT INTO orders DEFAULT VALUES;
    SET LOCAL plan_cache_mode = force_custom_plan
"""


@pytest.fixture(params=[True, False], ids=["in a worker", "in a test"])
def run(connection, request, monkeypatch):
    """Return a function that claims one job and runs it with an atomic handler."""
    monkeypatch.setattr(connections["default"], "pgjobs_is_watched", request.param, raising=False)
    watch = DeadlineWatch()

    def run(function, **fields):
        factories.pending_job(job_name="tests.atomic", **fields)
        (job,) = claimer().claim(connection, 1)
        registry = Registry()
        registry.add(JobDefinition(name="tests.atomic", function=function, atomic=True))
        context = JobContext(id=job.id, name=job.job_name, worker_id="worker-a")
        return run_attempt(Attempt(job, context, THREADS), registry, watch)

    yield run
    assert check_invariants(connection) == []
    watch.stop()


def test_effect_and_success_commit_together(run):
    def handler():
        Group.objects.create(name="effect")
        # Not yet: an outsider would see neither.
        assert ActiveJob.objects.get().status == JobStatus.RUNNING
        return {"ok": True}

    outcome = run(handler, batch_id=rows.add_batch())

    job = CompletedJob.objects.get()
    assert outcome == RecordedSuccess(job.id, job.fence_token, job.batch_id)
    assert (job.status, job.result) == (JobStatus.COMPLETED, {"ok": True})
    assert Group.objects.count() == 1


@pytest.mark.parametrize("error", [ValueError("no"), Retry("later")])
def test_a_failure_leaves_no_effect(run, error):
    def handler():
        Group.objects.create(name="effect")
        raise error

    outcome = run(handler)

    assert outcome.outcome == Outcome.FAILED
    assert Group.objects.count() == 0
    assert ActiveJob.objects.get().status == JobStatus.RUNNING


def test_a_commit_that_fails_is_a_failed_attempt(run):
    def handler():
        # The foreign key is only checked at the commit.
        Group.objects.create(name="effect").permissions.add(-1)

    outcome = run(handler)

    assert outcome.outcome == Outcome.FAILED
    assert "IntegrityError" in outcome.error_class
    assert (Group.objects.count(), ActiveJob.objects.get().status) == (0, JobStatus.RUNNING)


@pytest.mark.parametrize("error", [RuntimeError("no mail"), SystemExit(1)])
def test_a_commit_hook_that_raises_leaves_the_job_completed(run, caplog, error):
    """The success is already committed, so neither log nor signals may report a failure."""
    reported = []

    def hook():
        raise error

    def handler():
        transaction.on_commit(hook)

    def receive(outcome, **named):
        reported.append(outcome)

    signals.job_finished.connect(receive)
    try:
        with caplog.at_level("INFO", "django_pgjobs.worker"):
            outcome = run(handler)
    finally:
        signals.job_finished.disconnect(receive)

    job = CompletedJob.objects.get()
    assert outcome == RecordedSuccess(job.id, job.fence_token)
    assert reported == [Outcome.COMPLETED]
    (hook_error,) = caplog.records
    assert (hook_error.levelname, hook_error.exc_info[1]) == ("ERROR", error)
    assert "on_commit" in hook_error.getMessage()


def test_an_effect_is_rolled_back_when_the_lease_was_lost(run, connection):
    def handler():
        Group.objects.create(name="effect")
        connection.execute(
            "UPDATE jobs_active SET fence_token = fence_token + 1, locked_by = 'worker-b'"
        )

    outcome = run(handler)

    assert outcome.error_class == "django_pgjobs.exceptions.LeaseLost"
    assert Group.objects.count() == 0
    assert ActiveJob.objects.get().locked_by == "worker-b"


def test_a_job_cancelled_meanwhile_leaves_no_effect(run, connection):
    """A cancelled job can be redriven, which would otherwise apply its effect twice."""

    def handler():
        Group.objects.create(name="effect")
        connection.execute("UPDATE jobs_active SET cancel_requested = true")

    outcome = run(handler)

    assert outcome.outcome == Outcome.CANCELLED
    assert Group.objects.count() == 0
    assert ActiveJob.objects.get().status == JobStatus.RUNNING


def test_a_success_is_recorded_again_if_its_partition_was_being_attached(run):
    failures = ["DO $$ BEGIN RAISE check_violation; END $$"] * 2

    def fail_twice(execute, sql, *args):
        return execute(failures.pop() if failures and "complete_jobs" in sql else sql, *args)

    def handler():
        Group.objects.create(name="effect")

    with connections["default"].execute_wrapper(fail_twice):
        outcome = run(handler)

    assert (type(outcome), failures) == (RecordedSuccess, [])
    assert Group.objects.count() == 1


def test_a_handler_without_a_query_is_recorded(run):
    def handler():
        return 7

    assert isinstance(run(handler), RecordedSuccess)
    assert CompletedJob.objects.get().result == 7


def test_a_transaction_that_the_server_has_ended_fails_with_its_reason(run, connection):
    """Without the reason, this would pass for an outage, and not count as an attempt."""

    def handler():
        with connections["default"].cursor() as cursor:
            session = "SELECT 1 FROM pg_stat_activity WHERE pid = %s"
            pid = cursor.connection.info.backend_pid
            cursor.execute("SET LOCAL idle_in_transaction_session_timeout = 50")
        wait_until(lambda: not connection.execute(session, [pid]).fetchall(), "the session ends")

    outcome = run(handler)

    assert outcome.outcome is Outcome.FAILED
    assert "idle-in-transaction" in outcome.error_message


def test_a_broken_transaction_is_a_failure(run):
    def handler():
        Group.objects.create(name="effect")
        try:
            Group.objects.create(name="effect")
        except Exception:
            return "swallowed"

    outcome = run(handler)

    assert outcome.outcome == Outcome.FAILED
    assert Group.objects.count() == 0


def test_the_receipts_of_all_workers_complete_their_jobs_with_result_and_log(db):
    wrapper, unfinished = connections["default"], factories.running_job()
    for worker in "ab":
        job = factories.running_job(worker=worker)
        rows.insert("job_cursors", job_id=job.id, fence_token=1, cursor="1")
        handlers.save_receipt(wrapper, Success(job.id, job.fence_token, "7", log="Paid."))

    handlers.complete_committed_jobs(wrapper, limit=2, clean=clean_arguments_of)

    assert list(CompletedJob.objects.values_list("result", "log")) == [(7, "Paid.")] * 2
    assert ActiveJob.objects.get() == unfinished


@pytest.mark.parametrize("run", [True], indirect=True)
def test_a_job_whose_output_is_not_stored_yet_commits_a_receipt(run, connection):
    def handler(context):
        context._sink = SimpleNamespace(add=lambda *write: None, flush=lambda: False)
        context.write("Paid.")
        return 7

    outcome = run(handler)

    assert ActiveJob.objects.get().status == JobStatus.RUNNING
    assert handlers.read_receipt(connection, outcome.id, outcome.fence_token).result == "7"


@pytest.mark.parametrize("run", [True], ids=["in a worker"], indirect=True)
class TestCachedPlan:
    function = function_name("finish/complete_jobs")

    @pytest.fixture(autouse=True)
    def sent(self, monkeypatch):
        """Keep the handler's connection between jobs. Return whether each record was a call."""
        wrapper, sent = connections["default"], []

        def note(execute, sql, *args):
            if "pgjobs complete_jobs" in sql:
                sent.append(self.function in sql)
            return execute(sql, *args)

        wrapper.close()
        monkeypatch.setitem(wrapper.settings_dict, "CONN_MAX_AGE", None)
        monkeypatch.setattr(handlers, "_without_functions", set())
        warn_of_unusable_function.cache_clear()
        with wrapper.execute_wrapper(note):
            yield sent
        wrapper.close()

    def test_a_success_is_not_planned_each_time(self, run):
        counts = []

        def note(notice):
            counts[-1] += ":relationOids (" in " ".join((notice.message_detail or "").split())

        def handler():
            with connections["default"].cursor() as cursor:
                cursor.execute(
                    "SET LOCAL client_min_messages = log; SET LOCAL debug_print_plan = on"
                )
                if not counts:
                    cursor.connection.add_notice_handler(note)
            counts.append(0)

        # Autovacuum may invalidate a plan at any time.
        for _ in range(5):
            assert isinstance(run(handler), RecordedSuccess)

        assert counts[0] > 0 == min(counts)

    def test_a_session_that_ends_with_its_job_sends_the_statement(self, run, sent, monkeypatch):
        monkeypatch.setitem(connections["default"].settings_dict, "CONN_MAX_AGE", 0)
        monkeypatch.setattr(poolers, "_pooled", set())

        assert isinstance(run(writer()), RecordedSuccess)
        assert sent == [False]

    def test_a_deferred_trigger_has_the_handlers_planner_settings(self, run, sent):
        def handler():
            with connections["default"].cursor() as cursor:
                cursor.execute(DEFERRED_TRIGGER)

        assert isinstance(run(handler), RecordedSuccess)
        assert (sent, Group.objects.get().name) == ([True], "force_custom_plan on")

    def test_a_missing_function_is_tried_once(self, run, sent, connection, caplog):
        connection.execute(f"ALTER FUNCTION {self.function} RENAME TO out_of_the_way")
        try:
            run(writer("first"))
            run(writer("second"))
        finally:
            connection.execute(f"ALTER FUNCTION out_of_the_way RENAME TO {self.function}")

        assert (CompletedJob.objects.count(), Group.objects.count()) == (2, 2)
        assert sent == [True, False, False]
        assert caplog.text.count("migrate") == 1

    def test_a_role_needs_no_grant_for_the_function(self, run, connection, caplog):
        role = f"{connection.info.dbname}_atomic"
        connection.execute(f"CREATE ROLE {role} IN ROLE pg_read_all_data, pg_write_all_data")
        connection.execute(f"REVOKE EXECUTE ON FUNCTION {self.function} FROM PUBLIC")
        try:
            run(writer(role=role))
        finally:
            connection.execute(f"GRANT EXECUTE ON FUNCTION {self.function} TO PUBLIC")
            connection.execute(f"DROP ROLE {role}")

        assert (CompletedJob.objects.count(), Group.objects.count()) == (1, 1)
        assert "EXECUTE" in caplog.text

    def test_a_missing_grant_on_a_table_leaves_the_plan_on(self, run, sent):
        assert run(writer("refused", role="pg_read_all_data")).outcome is Outcome.FAILED
        assert isinstance(run(writer()), RecordedSuccess)

        assert (sent, Group.objects.count()) == ([True, False, True], 1)


def writer(name="effect", role="NONE"):
    """Return a handler that writes a row, and leaves the rest of its transaction to a role."""

    def handler():
        Group.objects.create(name=name)
        with connections["default"].cursor() as cursor:
            cursor.execute(f"SET LOCAL ROLE {role}")

    return handler


def test_an_atomic_coroutine_is_rejected():
    async def handler():
        pass

    with pytest.raises(InvalidHandler, match=r"atomic.*sync"):
        JobDefinition(name="tests.atomic", function=handler, atomic=True)
