"""Find the gates that may have opened, without scanning every blocked job."""

from __future__ import annotations

from collections.abc import Iterable

from ..execute import Executor, execute, fetch_values, run


def record_changes(connection: Executor, gates: Iterable[str]) -> None:
    """Record that some gates may have opened. See sql/gates/record_changes.sql."""
    execute(connection, "gates/record_changes", {"gates": list(gates)})


def take_changes(connection: Executor, *, limit: int) -> list[str]:
    """Delete recorded changes and return their gates. See sql/gates/take_changes.sql."""
    return fetch_values(connection, "gates/take_changes", {"limit": limit})


def list_vacated_limits(connection: Executor, *, limit: int) -> list[str]:
    """Return limits with permits of finished attempts. See sql/gates/list_vacated_limits.sql."""
    return fetch_values(connection, "gates/list_vacated_limits", {"limit": limit})


def list_limit_values(connection: Executor) -> dict[str, str]:
    """Return what each limit allows, by name. See sql/gates/list_limit_values.sql."""
    return dict(run(connection, "gates/list_limit_values", {}))
