"""Statements for the admin's change forms."""

from __future__ import annotations

from ..execute import Executor, execute


def lock_edit(connection: Executor, row: str) -> None:
    """Wait until no other form is saving a row, and keep them waiting until commit."""
    execute(connection, "edits/lock_edit", {"row": row})
