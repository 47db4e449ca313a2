"""After a caught database error, a request either commits or is known to roll back."""

from __future__ import annotations

import pytest
from asgiref.sync import async_to_sync
from django.db import ProgrammingError, transaction

from django_pgjobs import Batch, EnqueuedJob, enqueue_batch, enqueue_many, get_job
from django_pgjobs.migrations._sql import read_sql
from django_pgjobs.outbox import publish
from django_pgjobs.store.connections.roles import forget_insert_functions
from tests.app.jobs import noop
from tests.app.tasks import echo
from tests.producer.database_errors import execute, request

grouped, keyed = noop.using(group="g"), noop.using(unique_key="k")
handle = EnqueuedJob(1, noop.name, created=False)

WITH_SAVEPOINT = {
    "grouped": grouped.enqueue,
    "grouped with a key": keyed.using(group="g").enqueue,
    "grouped and async": async_to_sync(grouped.aenqueue),
    "ordered event": lambda: publish("placed", 1, to="shelf", key="k"),
    "replace": keyed.using(replace=True).enqueue,
    "dependent": noop.using(after=1).enqueue,
    "bulk": lambda: enqueue_many([noop.prepare()] * 2),
    "copy": lambda: enqueue_many([noop.prepare()] * 100),
    "batch": lambda: enqueue_batch([noop.prepare()], always=noop.prepare()),
}
WITHOUT_SAVEPOINT = {
    "plain": noop.enqueue,
    "keyed": keyed.enqueue,
    "async": async_to_sync(noop.aenqueue),
    "event": lambda: publish("placed", 1, to="shelf"),
    "task": echo.enqueue,
    "send": lambda: handle.send("approval"),
    "find": keyed.find,
    "get_job": lambda: get_job(1),
    "steps": handle.steps,
    "progress": Batch(1).progress,
}
CALLS = WITH_SAVEPOINT | WITHOUT_SAVEPOINT


@pytest.fixture(autouse=True)
def _outbox(settings):
    settings.PGJOBS = {"OUTBOX": {"shelf": {"BACKEND": "tests.outbox.targets.Shelf"}}}


def test_the_request_commits_after_an_enqueue_that_has_a_savepoint(connection):
    outcomes = {name: request(connection, call) for name, call in WITH_SAVEPOINT.items()}

    assert outcomes == dict.fromkeys(outcomes, (True, True))


def test_any_other_call_marks_the_request_for_rollback(connection):
    outcomes = {name: request(connection, call) for name, call in WITHOUT_SAVEPOINT.items()}

    assert outcomes == dict.fromkeys(outcomes, (False, False))


def test_hooks_run_only_with_a_commit_after_an_action_on_a_handle(connection):
    for call in (handle.cancel, handle.redrive, lambda: handle.cancel(children=True)):
        has_committed, has_run_hook = request(connection, call)

        assert has_committed == has_run_hook


def test_the_callers_own_atomic_block_saves_the_request(connection):
    assert request(connection, transaction.atomic(noop.enqueue)) == (True, True)


@pytest.fixture
def older_schema(db):
    forget_insert_functions()
    execute("CREATE SCHEMA older; SET LOCAL search_path = older")


def migration_errors():
    errors = {}
    for name, call in CALLS.items():
        try:
            with transaction.atomic():
                call()
        except ProgrammingError as error:
            errors[name] = "manage.py migrate" in str(error)
    return errors


def test_the_error_before_migrate_names_the_command(older_schema):
    assert migration_errors() == dict.fromkeys(CALLS, True)


@pytest.mark.slow
def test_the_error_with_only_older_migrations_names_the_command(older_schema):
    execute(read_sql("0001_initial.up"))

    assert set(migration_errors().values()) == {True}
