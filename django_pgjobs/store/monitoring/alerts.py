"""The state of the alerts, which one process at a time holds a lease on."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from ..execute import Executor, fetch_rows, fetch_values


@dataclass(frozen=True, slots=True)
class AlertLease:
    """The lease on the alerts. ``state`` is None if another process holds it."""

    now: datetime
    expires_at: datetime
    state: str | None


def take_alerts(
    connection: Executor, *, watcher_id: str, term: timedelta, abandoned: datetime | None = None
) -> AlertLease | None:
    """Acquire or renew the lease for ``term``. Return None if another process has just created it.

    Also take over a lease whose expiry equals ``abandoned``, as its holder has stopped renewing.
    """
    params = {"watcher_id": watcher_id, "term": term, "abandoned": abandoned}
    leases = fetch_rows(connection, "alerts/take_alerts", params, AlertLease)
    return leases[0] if leases else None


def save_alerts(connection: Executor, state: str, *, watcher_id: str, term: timedelta) -> bool:
    """Store the state; return False if the lease is lost."""
    params = {"watcher_id": watcher_id, "term": term, "state": state}
    return bool(fetch_values(connection, "alerts/save_alerts", params))
