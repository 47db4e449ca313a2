"""Wrap a read-only statement in a query that shortens its usual response.

Hosted databases bill for egress. An idle process repeats the same reads all month, and each
response describes its columns again, even if it has no rows.

Each statement begins with a comment that names it, which stays in front.
"""

from __future__ import annotations


def without_columns(text: str) -> str:
    """Return a query with one empty row for each row of a statement."""
    comment, end, query = text.partition("*/")
    return f"{comment}{end} SELECT FROM ({query}) AS result"


def if_changed(text: str) -> str:
    """Return a query for a statement's rows as a JSON array.

    The query returns no row if the array's SHA-256 equals the parameter ``digest``.
    """
    comment, end, query = text.partition("*/")
    as_json = f"SELECT coalesce(json_agg(result)::text, '[]') AS rows FROM ({query}) AS result"  # noqa: S608
    return (
        f"{comment}{end} SELECT rows FROM ({as_json}) AS response "  # noqa: S608
        "WHERE sha256(convert_to(rows, 'UTF8')) <> %(digest)s::bytea"
    )
