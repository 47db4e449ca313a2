"""Cached placeholders: convert the named parameters of a long statement only once.

psycopg parses the whole text on each execution, and only caches texts of up to 4,096 characters.
Parsing a claim takes 70 microseconds.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, Final, Self

import psycopg

from .execute_wrappers import as_text
from .hidden_values import HideErrorDetails
from .intervals import IntervalLoader

PLACEHOLDER: Final = re.compile(r"%\((\w+)\)s|%%")

#: The start of the comment that workers put in front of each query of a handler.
JOB_COMMENT: Final = "/* pgjobs job="


class NumberedCursor(HideErrorDetails, psycopg.RawCursor[Any]):
    """Executes statements with named parameters."""

    def __init__(self, connection: psycopg.Connection[Any], **options: Any) -> None:
        super().__init__(connection, **options)
        if connection.pgconn.parameter_status(b"IntervalStyle") != b"postgres":
            self.adapters.register_loader("interval", IntervalLoader)

    def execute(self, query: Any, params: Any = None, **options: Any) -> Self:
        """As in psycopg, with ``query`` a text and ``params`` a mapping."""
        if not isinstance(params, Mapping):
            # An execute wrapper is using this cursor for a statement of its own.
            return super().execute(as_text(self.connection, query, params), **options)
        text, names = numbered(query)
        return super().execute(text, [params[name] for name in names], **options)


def numbered(query: str) -> tuple[bytes, list[str]]:
    """Return a query with ``$1`` for ``%(name)s``, and the names in the order of their numbers."""
    # In a handler, a comment with the job's id comes first, which must stay out of the cache.
    start = query.find("*/") + 2 if query.startswith(JOB_COMMENT) else 0
    text, names = _numbered(query[start:])
    return query[:start].encode() + text, names


# Bounded, because a project's execute wrappers may add other unique text, such as a trace id.
@lru_cache(maxsize=512)
def _numbered(query: str) -> tuple[bytes, list[str]]:
    names: list[str] = []

    def number(match: re.Match[str]) -> str:
        name = match[1]
        if name is None:
            return "%"
        if name not in names:
            names.append(name)
        return f"${names.index(name) + 1}"

    return PLACEHOLDER.sub(number, query).encode(), names


# Fast array parameters, for statements that are executed for every batch of jobs.


def bigints(numbers: Iterable[int]) -> str:
    """Return numbers as the text of a ``bigint[]``, for a parameter that is cast to it.

    psycopg searches for the smallest type that fits them all, and adapts each number separately:
    for a hundred numbers that takes seven times as long.
    """
    values = tuple(numbers)
    return "{" + ",".join(["%d"] * len(values)) % values + "}"
