"""Fast array parameters, for statements that are executed for every batch of jobs."""

from __future__ import annotations

from collections.abc import Iterable


def bigints(numbers: Iterable[int]) -> str:
    """Return numbers as the text of a ``bigint[]``, for a parameter that is cast to it.

    psycopg searches for the smallest type that fits them all, and adapts each number separately:
    for a hundred numbers that takes seven times as long.
    """
    values = tuple(numbers)
    return "{" + ",".join(["%d"] * len(values)) % values + "}"
