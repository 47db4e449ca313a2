"""Statements of a worker that stands in for maintenance. See maintenance/stand_in.py."""

from __future__ import annotations

from datetime import timedelta

from ..execute import Executor, execute, fetch_value, fetch_values


def take_stand_in_lease(
    connection: Executor, *, name: str, leader_id: str, term: timedelta
) -> bool:
    """Acquire or renew a lease unless another process holds any; return whether this one leads."""
    params = {"name": name, "leader_id": leader_id, "term": term}
    return bool(fetch_values(connection, "maintain/take_stand_in_lease", params))


def record_standing_in(connection: Executor, *, longest_gap: timedelta) -> timedelta:
    """Note that a stand-in leads. Return how long stand-ins have led, without the longer gaps."""
    params = {"longest_gap": longest_gap}
    elapsed: timedelta = fetch_value(connection, "maintain/record_standing_in", params)
    return elapsed


def forget_standing_in(connection: Executor) -> None:
    """Forget how long stand-ins have led."""
    execute(connection, "maintain/forget_standing_in", {})
