"""Overrides of a limit for one tenant or key."""

from __future__ import annotations

from ..execute import Executor, execute, fetch_values


def may_override_keys(connection: Executor) -> bool:
    """Return whether the table of overrides exists, and this role may change it."""
    return any(fetch_values(connection, "gates/may_override_keys", {}))


def erase_overrides(connection: Executor, text: str) -> None:
    """Delete the overrides of the keys that contain a text."""
    execute(connection, "administer/erase_overrides", {"text": text})
