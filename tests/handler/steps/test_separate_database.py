"""With a separate job database, an atomic step neither keeps half its writes nor repeats them."""

from __future__ import annotations

import pytest
from django.contrib.auth.models import Group, User
from django.db import IntegrityError, OperationalError, connections, transaction

from django_pgjobs import JobContext, get_job
from django_pgjobs.handler.steps import records
from django_pgjobs.models import CompletedJob
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop

from .suspending import run_to_end

pytestmark = [
    pytest.mark.slow,
    pytest.mark.django_db(transaction=True, databases=["default", "jobs"]),
]


@pytest.fixture(scope="module", autouse=True)
def alias(django_db_setup):
    """Add a second connection to the test database, which has transactions of its own."""
    connections.settings["jobs"] = connections["default"].settings_dict.copy()
    yield
    connections["jobs"].close()
    del connections["jobs"], connections.settings["jobs"]


@pytest.fixture
def run(tables, declare, settings):
    """Run a job with one atomic step, until it has finished."""
    settings.PGJOBS = settings.PGJOBS | {"DATABASE": "jobs"}

    def run(function):
        @declare(backoff=0, max_attempts=3)
        def handler(context: JobContext) -> None:
            context.step("credit", function, atomic=True)

        job = handler.enqueue()
        run_to_end()
        return get_job(job.id)

    return run


def credit():
    return Group.objects.create(name=f"credit {Group.objects.count()}").pk


def count_children():
    return CompletedJob.objects.filter(job_name=noop.name).count()


def fail_the_record_once(monkeypatch, error):
    errors, run_as_record = [error], records.run_as_record

    def record(*arguments):
        if errors:
            raise errors.pop()
        return run_as_record(*arguments)

    monkeypatch.setattr(records, "run_as_record", record)


@pytest.mark.parametrize("level", ["read committed", "serializable"])
def test_an_exception_rolls_back_both_databases(run, level):
    errors = [ValueError("half way")]
    with connections["jobs"].cursor() as cursor:
        cursor.execute(f"SET default_transaction_isolation = '{level}'")

    def function():
        credit()
        noop.enqueue()
        if errors:
            raise errors.pop()

    job = run(function)
    connections["jobs"].close()

    assert (job.status, Group.objects.count(), count_children()) == ("completed", 1, 1)


@pytest.mark.parametrize("error", [SystemExit(1), OperationalError("conflict"), ValueError()])
def test_an_interruption_between_the_commits_stops_the_job(run, monkeypatch, error):
    fail_the_record_once(monkeypatch, error)

    job = run(credit)

    assert (job.status, Group.objects.count()) == ("dead", 1)
    assert "between its two commits" in CompletedJob.objects.get().error_message
    job.redrive()
    run_jobs()
    assert get_job(job.id).status == "completed"


def test_a_step_that_only_reads_and_enqueues_needs_no_operator(run, monkeypatch):
    fail_the_record_once(monkeypatch, SystemExit(1))

    job = run(lambda: [Group.objects.count(), noop.enqueue().id])

    assert (job.status, count_children()) == ("completed", 1)


def test_a_crash_in_the_function_needs_no_operator(run):
    errors = [SystemExit(1)]

    def function():
        credit()
        if errors:
            raise errors.pop()

    assert (run(function).status, Group.objects.count()) == ("completed", 1)


def test_a_step_whose_commit_is_refused_is_not_recorded_and_runs_again(run):
    missing_users = [10**6]

    def function():
        group_id = credit()
        noop.enqueue()
        if missing_users:
            User.groups.through.objects.create(user_id=missing_users.pop(), group_id=group_id)

    assert (run(function).status, Group.objects.count(), count_children()) == ("completed", 1, 1)


def test_a_step_that_swallows_a_failed_query_is_not_recorded(run):
    def function():
        Group.objects.create(name="twice")
        with pytest.raises(IntegrityError):
            Group.objects.create(name="twice")

    assert (run(function).status, Group.objects.count()) == ("dead", 0)


def test_commit_hooks_enqueue_with_the_record_and_their_errors_repeat_nothing(run):
    def function():
        credit()
        transaction.on_commit(noop.enqueue)
        transaction.on_commit(lambda: 1 / 0)

    assert (run(function).status, Group.objects.count(), count_children()) == ("completed", 1, 1)
