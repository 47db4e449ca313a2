"""Named parameters become numbered ones."""

from __future__ import annotations

import pytest

from django_pgjobs.store.connections.placeholders import NumberedCursor, _numbered, numbered
from django_pgjobs.store.connections.sessions import connect
from django_pgjobs.store.monitoring.jobs import job_query_comment


def test_a_name_has_one_number():
    query = "SELECT %(b)s::int, %(a)s::text, %(b)s::int"

    assert numbered(query) == (b"SELECT $1::int, $2::text, $1::int", ["b", "a"])


def test_a_doubled_percent_sign_is_one():
    assert numbered("SELECT format('%%I', %(a)s::text)") == (
        b"SELECT format('%I', $1::text)",
        ["a"],
    )


def test_values_go_where_their_names_were(tables):
    query = "SELECT %(b)s::int - %(a)s::int, %(b)s::int, format('%%s', %(a)s::int)"
    with connect("default", "pgjobs test") as connection:
        cursor = NumberedCursor(connection)

        assert cursor.execute(query, {"a": 1, "b": 3, "unused": 0}).fetchall() == [(2, 3, "1")]


def test_a_jobs_comment_is_sent_but_not_cached(connection):
    _numbered.cache_clear()
    for job_id in range(3):
        query = f"{job_query_comment(job_id)} SELECT current_query()"
        assert NumberedCursor(connection).execute(query, {}).fetchall() == [(query,)]

    assert _numbered.cache_info().currsize == 1


def test_the_cache_does_not_keep_every_text():
    for trace in range(2000):
        numbered(f"SELECT 1 /* trace={trace} */")

    assert _numbered.cache_info().currsize < 1000


def test_a_value_that_is_missing_is_named(tables):
    with connect("default", "pgjobs test") as connection:
        cursor = NumberedCursor(connection)

        with pytest.raises(KeyError, match="b"):
            cursor.execute("SELECT %(b)s::int", {"a": 1})
