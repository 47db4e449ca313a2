"""Queries whose results a producer caches, and which Django therefore must not count."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper

from ...store.connections.failures import noting_failure

T = TypeVar("T")


def run_uncounted(
    wrapper: BaseDatabaseWrapper, query: Callable[[psycopg.Connection[Any]], T]
) -> T:
    """Run a query in the caller's transaction, but on the psycopg connection directly.

    Otherwise a test's count of queries would depend on what the tests before it have cached.
    """
    wrapper.close_if_health_check_failed()
    wrapper.ensure_connection()
    wrapper.validate_no_broken_transaction()
    with noting_failure(wrapper), wrapper.wrap_database_errors:
        return query(wrapper.connection)
