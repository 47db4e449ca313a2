"""Whether the workers and the maintenance process are alive."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class UnresponsiveWorker:
    """A worker that has jobs in hand and has missed several heartbeats.

    Attributes:
        running: jobs, by its last heartbeat.
        tenants: whose jobs they are; 0 where the site has no tenants.
        silence: since that heartbeat.
        lease_left: until the last of its leases ends; None where it has none any more.
    """

    worker_id: str
    hostname: str
    pid: int
    running: int
    tenants: int
    silence: timedelta
    lease_left: timedelta | None


@dataclass(frozen=True, slots=True)
class Vitals:
    """Vital signs of a site: workers, maintenance, leases, partitions.

    Attributes:
        workers: with a recent heartbeat.
        leader_id: of maintenance, or None when no process leads.
        expired_leases: that have not been reaped.
        overdue: waiting jobs that should have been staged; a bounded count.
    """

    workers: int
    leader_id: str | None
    expired_leases: int
    overdue: int


def list_unresponsive_workers(
    connection: Executor, *, silent_after: timedelta, limit: int
) -> list[UnresponsiveWorker]:
    """Return the workers that may be dead. See sql/observe/list_unresponsive_workers.sql."""
    params = {"silent_after": silent_after, "limit": limit}
    return fetch_rows(connection, "observe/list_unresponsive_workers", params, UnresponsiveWorker)


def read_vitals(connection: Executor, *, lost_after: timedelta) -> Vitals:
    """Return the vital signs of the site. See sql/observe/read_vitals.sql."""
    (vitals,) = fetch_rows(connection, "observe/read_vitals", {"lost_after": lost_after}, Vitals)
    return vitals
