"""Calls and times of a database's statements, from ``pg_stat_statements``."""

from __future__ import annotations

from typing import Any, Final

import psycopg
from psycopg.rows import dict_row

_STATEMENTS: Final = r"""
SELECT left(regexp_replace(query, '\s+', ' ', 'g'), 70) AS statement,
    calls::float8 / %(jobs)s AS calls,
    total_plan_time / %(jobs)s AS "planning ms",
    total_exec_time / %(jobs)s AS "run ms"
FROM pg_stat_statements
WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
ORDER BY total_plan_time + total_exec_time DESC
"""


def track_statements(observer: psycopg.Connection[Any]) -> None:
    """Install the extension, and leave out the observer's own statements."""
    observer.execute("CREATE EXTENSION pg_stat_statements; SET pg_stat_statements.track = none")


def reset_statements(observer: psycopg.Connection[Any]) -> None:
    """Start counting from zero."""
    observer.execute("SELECT pg_stat_statements_reset()")


def read_statements(observer: psycopg.Connection[Any], jobs: int) -> list[dict[str, Any]]:
    """Return each statement's calls and times per job, with the most expensive first."""
    with observer.cursor(row_factory=dict_row) as cursor:
        return cursor.execute(_STATEMENTS, {"jobs": jobs}).fetchall()
