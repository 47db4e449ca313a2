"""The tables that Django's ``flush`` doesn't have to truncate."""

from __future__ import annotations

from ..execute import Executor, fetch_values


def list_unwritten_tables(connection: Executor, names: list[str]) -> list[str]:
    """Return the tables that have no data. See sql/maintain/list_unwritten_tables.sql."""
    return fetch_values(connection, "maintain/list_unwritten_tables", {"names": names})
