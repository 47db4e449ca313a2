"""Sends and results while the database is unavailable."""

from __future__ import annotations

import psycopg
import pytest
from django import db
from django.db import connections, transaction

from django_pgjobs.models import ActiveJob, CompletedJob
from tests.store import calls

from . import tasks


@pytest.fixture(params=["ended", "read-only"])
def spoil(request, connection):
    """Return a function that leaves Django's session as a restart or a failover would."""

    def spoil():
        db.connection.ensure_connection()
        session = db.connection.connection
        if request.param == "ended":
            connection.execute("SELECT pg_terminate_backend(%s, 5000)", [session.info.backend_pid])
        else:
            session.execute(
                "SET default_transaction_read_only = on; SET transaction_read_only = on"
            )

    yield spoil
    db.connection.close()


def test_a_sender_reconnects(spoil):
    spoil()

    tasks.add.delay(1, 2)

    assert ActiveJob.objects.count() == 1


def test_a_result_is_stored_on_a_new_connection(app, spoil):
    spoil()

    app.backend.mark_as_done("a-task", 3)

    assert app.AsyncResult("a-task").result == 3


def test_a_send_never_leaves_its_transaction(spoil):
    @transaction.atomic
    def order():
        spoil()
        tasks.add.delay(1, 2)

    with pytest.raises(tasks.add.OperationalError):
        order()

    assert not ActiveJob.objects.exists()


def test_a_refused_send_raises_the_class_of_celery_and_of_django(tables, monkeypatch):
    db.connection.close()
    with monkeypatch.context() as patch:
        patch.setitem(connections["default"].settings_dict, "NAME", "no_such_database")
        with pytest.raises(tasks.add.OperationalError) as caught:
            tasks.add.delay(1, 2)

    assert isinstance(caught.value, db.OperationalError)


@pytest.mark.parametrize("has_finished", [False, True])
def test_a_send_whose_response_is_lost_is_not_repeated(connection, has_finished):
    lost = []

    def lose_response(execute, *arguments):
        execute(*arguments)
        if not lost and connection.execute("SELECT FROM jobs_active").rowcount:
            lost.append(True)
            if has_finished:
                calls.complete(connection, *calls.claim_jobs(connection, queue="celery").jobs)
            with db.connection.wrap_database_errors:
                raise psycopg.OperationalError("server closed the connection unexpectedly")

    with db.connection.execute_wrapper(lose_response):
        tasks.add.delay(1, 2)

    assert lost
    assert ActiveJob.objects.count() + CompletedJob.objects.count() == 1
