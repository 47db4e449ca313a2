"""Sequences that lag behind their tables, for example after rows were copied without them."""

from __future__ import annotations

from ..execute import Executor, execute, fetch_values


def list_lagging_sequences(connection: Executor) -> list[str]:
    """Return the names of lagging sequences. See sql/observe/list_lagging_sequences.sql."""
    return fetch_values(connection, "observe/list_lagging_sequences", {})


def advance_sequences(connection: Executor) -> list[str]:
    """Advance lagging sequences; return their names. See sql/maintain/advance_sequences.sql."""
    return fetch_values(connection, "maintain/advance_sequences", {})


def advance_sequence(connection: Executor, name: str, *, past: int) -> None:
    """Advance a sequence beyond ``past``. See sql/maintain/advance_sequence.sql."""
    execute(connection, "maintain/advance_sequence", {"name": name, "highest": past})
