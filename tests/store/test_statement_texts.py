"""A read/write-splitting proxy can tell from its text that a statement needs the primary."""

from __future__ import annotations

import pytest

from django_pgjobs.store import sql
from django_pgjobs.store.sql.plans import function_calls


@pytest.mark.parametrize(
    "function",
    [
        "nextval",
        "setval",
        "set_config",
        "pg_notify",
        "pg_advisory_xact_lock",
        "pg_try_advisory_lock",
        "pgjobs_advance_epoch",
    ],
)
def test_a_query_with_a_side_effect_looks_like_a_write(function):
    assert "FOR UPDATE" in sql._marked_if_write(f"SELECT {function}()")


def test_locks_and_cached_plans_are_marked_but_plain_reads_are_not():
    for text in (sql.statement("gates/lock_gates"), *function_calls().values()):
        assert "FOR UPDATE" in text
    assert "FOR UPDATE" not in sql.statement("gates/read_heads")
