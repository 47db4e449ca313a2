"""Sequences that are behind their rows, as they are after the rows alone were copied."""

from __future__ import annotations

from ..execute import Executor, execute, fetch_values


def list_lagging_sequences(connection: Executor) -> list[str]:
    """Return the names of those that lag. See sql/observe/list_lagging_sequences.sql."""
    return fetch_values(connection, "observe/list_lagging_sequences", {})


def advance_sequences(connection: Executor) -> list[str]:
    """Move those that lag; return their names. See sql/maintain/advance_sequences.sql."""
    return fetch_values(connection, "maintain/advance_sequences", {})


def advance_sequence(connection: Executor, name: str, *, past: int) -> None:
    """Make a sequence produce only higher values. See sql/maintain/advance_sequence.sql."""
    execute(connection, "maintain/advance_sequence", {"name": name, "highest": past})
