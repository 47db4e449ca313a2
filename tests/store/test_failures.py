"""What follows when one of our statements fails on Django's connection."""

from __future__ import annotations

from contextlib import closing

import pytest
from django.db import DatabaseError, connections, transaction
from psycopg import errors

from django_pgjobs.store.connections.failures import noting_failure
from django_pgjobs.store.connections.hidden_values import bound_on_server
from django_pgjobs.store.shards.moves import hold_tenant


def message_of(cause, alias="default"):
    with (
        pytest.raises(DatabaseError) as raised,
        noting_failure(connections["default"].copy(alias)),
    ):
        raise DatabaseError from cause("why")
    return str(raised.value)


@pytest.mark.parametrize(
    "cause",
    [
        errors.UndefinedColumn,
        errors.UndefinedFunction,
        errors.UndefinedObject,
        errors.InvalidSchemaName,
    ],
)
def test_a_missing_object_names_the_database_to_migrate(cause):
    assert "why" in message_of(cause)
    assert "'manage.py migrate'" in message_of(cause)
    assert "'manage.py migrate --database jobs'" in message_of(cause, "jobs")


def test_other_errors_get_no_advice():
    assert message_of(errors.InsufficientPrivilege) == ""


@pytest.mark.parametrize(("tenant", "is_aborted"), [(None, True), (object(), False)])
def test_only_an_aborted_transaction_is_marked_for_rollback(db, tenant, is_aborted):
    with pytest.raises(DatabaseError) as raised:
        hold_tenant(connections["default"], tenant)

    assert transaction.get_rollback() is is_aborted
    assert "DETAIL" not in str(raised.value)


@pytest.mark.parametrize("is_atomic", [False, True])
def test_an_interruption_that_breaks_the_connection_marks_an_atomic_block(db, is_atomic):
    with closing(connections["default"].copy()) as wrapper:
        wrapper.connect()
        wrapper.in_atomic_block = is_atomic
        wrapper.connection.close()

        with pytest.raises(KeyboardInterrupt), noting_failure(wrapper):
            raise KeyboardInterrupt

        assert wrapper.needs_rollback is is_atomic


def test_django_gets_its_cursors_and_wrappers_back(db):
    wrapper = connections["default"]
    before = wrapper.connection.cursor_factory, list(wrapper.execute_wrappers)

    with pytest.raises(KeyError), bound_on_server(wrapper):
        raise KeyError

    assert (wrapper.connection.cursor_factory, wrapper.execute_wrappers) == before
