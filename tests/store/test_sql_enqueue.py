"""The SQL function that enqueues."""

from __future__ import annotations

from datetime import timedelta

import psycopg
import pytest
from django.db import connection as django_connection

from django_pgjobs.definitions.declarations import list_declarations
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.store.enqueue import store_declarations
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import echo

pytestmark = pytest.mark.quick


def enqueue(connection, arguments="'tests.echo', '{\"value\": 7}'"):
    return connection.execute(f"SELECT pgjobs_enqueue({arguments})").fetchone()[0]


def columns(job_id):
    row = ActiveJob.objects.filter(pk=job_id).values().get()
    return {
        name: value
        for name, value in row.items()
        if name not in {"id", "created_at", "scheduled_at", "claim_order"}
    }


def test_it_writes_what_python_writes(connection):
    store_declarations(connection, list_declarations(registry))

    assert columns(enqueue(connection)) == columns(echo.enqueue(7).id)


def test_such_a_job_runs(db):
    with django_connection.cursor() as cursor:
        cursor.execute("SELECT pgjobs_enqueue('tests.echo', '{\"value\": 7}')")

    assert len(run_jobs()) == 1


def test_a_trigger_enqueues_in_its_transaction(connection):
    connection.execute(
        "CREATE TEMPORARY TABLE orders (id bigint);"
        "CREATE FUNCTION pg_temp.send() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN "
        "PERFORM public.pgjobs_enqueue('tests.echo', jsonb_build_object('value', NEW.id), "
        "delay => '1 hour', priority => 5); RETURN NEW; END $$;"
        "CREATE TRIGGER send AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION pg_temp.send()"
    )

    # As in a function that is hardened against search_path attacks.
    connection.execute(
        "SET LOCAL search_path = ''; INSERT INTO pg_temp.orders VALUES (7); RESET search_path"
    )

    job = ActiveJob.objects.get()
    assert (job.payload, job.status, job.priority) == ({"value": 7}, "scheduled", 5)
    assert job.scheduled_at > factories.server_now() + timedelta(minutes=59)


def test_a_taken_key_returns_its_holder(connection):
    once = "'tests.noop', idempotency_key => 'once'"

    assert enqueue(connection, once) == enqueue(connection, once)
    assert ActiveJob.objects.count() == 1


def test_arguments_are_an_object(connection):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match="names of parameters"):
        enqueue(connection, "'tests.noop', '[1]'")


def test_it_joins_the_group_of_jobs_from_python(connection, declare):
    @declare(name="book", group_by="account", payload_version=2, upcast=lambda old, version: {})
    def book(account: int) -> None: ...

    first = enqueue(
        connection, """'book', '{"account": 7}', group_key => 'account=7', payload_version => 2"""
    )
    second = book.using(priority=9).enqueue(7)

    assert [run.id for run in run_jobs()] == [first, second.id]
