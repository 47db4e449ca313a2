"""In any kind of test, handlers see the database as they would in a worker."""

from __future__ import annotations

from contextlib import contextmanager, suppress

import pytest
from django.contrib.auth.models import Group, Permission, User
from django.db import (
    DatabaseError,
    IntegrityError,
    ProgrammingError,
    close_old_connections,
    connection,
    connections,
    transaction,
)

from django_pgjobs.testing import run_jobs
from django_pgjobs.testing.connections import worker_connections
from django_pgjobs.worker.run.connections.cleanup import QueryMonitor


@pytest.fixture(
    params=[
        pytest.param("in a transaction", marks=pytest.mark.django_db),
        pytest.param("committing", marks=pytest.mark.django_db(transaction=True)),
    ],
    autouse=True,
)
def _database(request):
    """Run each test in both kinds of tests that Django knows."""
    connection.ensure_connection()


@contextmanager
def undone():
    """Roll back what is done in the block."""
    with suppress(ZeroDivisionError), transaction.atomic():
        yield
        raise ZeroDivisionError


def names():
    return sorted(Group.objects.values_list("name", flat=True))


def test_a_workers_monitor_in_the_same_process_leaves_the_session_open(declare):
    @declare()
    def change_session():
        with connections["default"].cursor() as cursor:
            cursor.execute("RESET work_mem")

    change_session.enqueue()

    with connection.execute_wrapper(QueryMonitor(comments=False).execute):
        run_jobs()

    assert not connection.connection.closed


def test_a_failed_query_does_not_break_later_ones():
    with worker_connections():
        Group.objects.create(name="one")
        with pytest.raises(IntegrityError):
            Group.objects.create(name="one")
        with pytest.raises(ProgrammingError), connection.cursor() as cursor:
            cursor.execute("SELECT nothing")
        Group.objects.create(name="two")

    assert names() == ["one", "two"]


def test_an_atomic_block_commits_or_rolls_back_as_a_whole():
    with worker_connections():
        with transaction.atomic():
            Group.objects.create(name="kept")
        with undone():
            Group.objects.create(name="undone")

    assert names() == ["kept"]


def test_a_savepoint_in_an_atomic_block_rolls_back_alone():
    with worker_connections(), transaction.atomic():
        Group.objects.create(name="kept")
        with undone():
            Group.objects.create(name="undone")
        Group.objects.create(name="also kept")

    assert names() == ["also kept", "kept"]


def test_a_block_is_durable():
    with worker_connections():
        with transaction.atomic(durable=True):
            Group.objects.create(name="one")
        with (
            transaction.atomic(),
            pytest.raises(RuntimeError, match="durable"),
            transaction.atomic(durable=True),
        ):
            pass

    assert names() == ["one"]


def test_callbacks_run_at_commit():
    events = []
    with worker_connections():
        transaction.on_commit(lambda: events.append("at once"))
        with transaction.atomic():
            transaction.on_commit(lambda: events.append("after the block"))
            events.append("in the block")
        with undone():
            transaction.on_commit(lambda: events.append("never"))

    assert events == ["at once", "in the block", "after the block"]


def test_rows_are_locked_in_a_transaction_only():
    Group.objects.create(name="one")

    with worker_connections():
        with pytest.raises(transaction.TransactionManagementError):
            Group.objects.select_for_update().get()
        with transaction.atomic():
            assert Group.objects.select_for_update().get().name == "one"


def test_foreign_keys_are_checked_at_commit():
    user = User.objects.create(username="somebody")

    with worker_connections():
        with pytest.raises(IntegrityError):
            User.groups.through.objects.create(user=user, group_id=0)
        with pytest.raises(IntegrityError), transaction.atomic():
            User.groups.through.objects.create(user=user, group_id=0)
        # The opposite order is valid inside a transaction.
        with transaction.atomic():
            User.groups.through.objects.create(user=user, group_id=2**30)
            Group.objects.create(pk=2**30, name="late")

    assert user.groups.get().name == "late"


def test_a_transaction_left_open_is_rolled_back():
    with worker_connections():
        transaction.set_autocommit(False)
        Group.objects.create(name="kept")
        transaction.commit()
        Group.objects.create(name="undone")

    assert names() == ["kept"]


def test_closing_a_connection_does_not_close_the_test_connection():
    Group.objects.create(name="before")
    own = connections["default"].connection

    with worker_connections():
        connection.close()
        Group.objects.create(name="after")
        close_old_connections()
        assert names() == ["after", "before"]

    assert connections["default"].connection is own
    assert names() == ["after", "before"]


def test_server_side_cursors_work():
    with worker_connections():
        found = [permission.pk for permission in Permission.objects.iterator(chunk_size=2)]

    assert len(found) == Permission.objects.count()


def test_a_test_counts_the_queries_of_handlers_only(django_assert_num_queries):
    with django_assert_num_queries(2), worker_connections():
        Group.objects.create(name="one")
        connections["default"].queries_log.clear()
        names()


def test_a_wrapper_of_the_test_sees_the_queries():
    seen = []

    def note(execute, sql, *arguments):
        seen.append(sql)
        return execute(sql, *arguments)

    with connection.execute_wrapper(note), worker_connections():
        names()

    assert len(seen) == 1


def test_an_error_in_the_block_propagates():
    with pytest.raises(DatabaseError), worker_connections():
        raise DatabaseError

    assert names() == []


@pytest.fixture
def sqlite(monkeypatch, django_db_blocker):
    """Return the alias of a non-PostgreSQL database with an open test transaction."""
    configured = {**connections["default"].settings_dict, "NAME": ":memory:", "OPTIONS": {}}
    engine = "django.db.backends.sqlite3"
    monkeypatch.setitem(connections.settings, "in memory", {**configured, "ENGINE": engine})
    with django_db_blocker.unblock():
        with connections["in memory"].cursor() as cursor:
            cursor.execute("CREATE TABLE notes (text)")
        with transaction.atomic(using="in memory"):
            yield "in memory"
        # Django never closes a database in memory.
        connections["in memory"].connection.close()
        del connections["in memory"]


def test_other_database_backends_work_too(sqlite):
    def write(text):
        with connections[sqlite].cursor() as cursor:
            cursor.execute("INSERT INTO notes VALUES (%s)", [text])

    with worker_connections():
        write("one")
        with transaction.atomic(using=sqlite, durable=True):
            write("two")
        with suppress(ZeroDivisionError), transaction.atomic(using=sqlite):
            write("undone")
            raise ZeroDivisionError

    with connections[sqlite].cursor() as cursor:
        assert cursor.execute("SELECT text FROM notes").fetchall() == [("one",), ("two",)]
