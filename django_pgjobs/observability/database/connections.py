"""Connection limits: whether PostgreSQL has enough connections left for a worker."""

from __future__ import annotations

from collections.abc import Iterable

from ...store.monitoring.server import ConnectionLimit

_LIMITS = {
    "server": "max_connections (minus the connections reserved for superusers)",
    "database": "the CONNECTION LIMIT of the database",
    "role": "the CONNECTION LIMIT of the role",
}


def explain_shortage(needed: int, limits: Iterable[ConnectionLimit]) -> list[str]:
    """Return a message for each limit that leaves fewer than ``needed`` connections free."""
    return [
        f"The worker needs up to {needed} connections, but {_LIMITS[limit.holder]} allows "
        f"{limit.allowed}, and {limit.in_use} are in use. Lower its concurrency, raise the limit, "
        "or use a pooler."
        for limit in limits
        if needed > limit.allowed - limit.in_use
    ]
