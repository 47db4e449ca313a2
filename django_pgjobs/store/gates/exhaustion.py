"""Limits that handlers have reported as exhausted."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ..execute import Executor, WorkerId, execute, fetch_values
from ..finish import Ending


def exhaust_limits(
    connection: Executor, endings: Sequence[Ending], *, worker_id: WorkerId
) -> None:
    """Close the limits that these endings report. See sql/gates/exhaust_limits.sql."""
    params = {
        "ids": [ending.id for ending in endings],
        "fence_tokens": [ending.fence_token for ending in endings],
        "gates": [ending.exhausted_gate for ending in endings],
        "durations": [ending.exhausted_for for ending in endings],
        "worker_id": worker_id,
    }
    execute(connection, "gates/exhaust_limits", params)


def find_exhausted(connection: Executor, gates: Iterable[str]) -> list[str]:
    """Return the gates that are exhausted. See sql/gates/find_exhausted.sql."""
    return fetch_values(connection, "gates/find_exhausted", {"gates": list(gates)})
