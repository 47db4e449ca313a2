"""The server accepts every statement, whichever side binds its parameters."""

from __future__ import annotations

import psycopg
import pytest

from django_pgjobs.store.sql import statement

from .statements import BY_NAME, FILES

LONG_NAMES = {
    "float8": "double precision",
    "float8[]": "double precision[]",
    "timestamptz": "timestamp with time zone",
    "timestamptz[]": "timestamp with time zone[]",
}

each_file = pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)


def test_the_server_gets_a_name_and_no_other_comment():
    file = BY_NAME["claim/claim_jobs"]

    assert file.comments
    assert statement(file.name) == f"/* pgjobs {file.stem} */ {file.body}"


def test_an_unknown_statement_is_an_error():
    with pytest.raises(KeyError):
        statement("claim/no_such_statement")


@each_file
def test_the_server_understands_it_with_its_own_binding(file, django_connection):
    text, names = file.numbered

    django_connection.execute(f"PREPARE understood AS {text}")

    (types,) = django_connection.execute(
        "SELECT parameter_types::oid[]::regtype[]::text[] FROM pg_prepared_statements "
        "WHERE name = 'understood'"
    ).fetchone()
    assert types == [LONG_NAMES.get(cast, cast) for cast in casts_of(file, names)]


def casts_of(file, names):
    return [next(iter(file.placeholders[name])) for name in names]


@each_file
def test_the_server_understands_it_with_the_bindings_of_the_client(file, django_connection):
    cursor = psycopg.ClientCursor(django_connection)

    cursor.execute(f"EXPLAIN {statement(file.name)}", dict.fromkeys(file.placeholders))

    assert cursor.fetchall()


@pytest.fixture
def django_connection(db):
    from django.db import connection

    connection.ensure_connection()
    yield connection.connection
    connection.connection.execute("DEALLOCATE ALL")
