"""The pauses and caps that operators have put on limits, keys and tenants.

A *hold* is either of the two. A pause sets a limit or a tenant's concurrency to 0, and a cap
lowers it. A *key* is the part of a limit that applies to one tenant, or to one value of the
limit's ``by`` arguments. Jobs are *late* if they have waited longer than their queue's target wait
time.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True)
class StoredHold:
    """A pause or cap. ``actor``, ``reason`` and ``age`` are empty if it has no audit entry.

    Attributes:
        subject: a limit's ``name`` or ``name/key``, or else the tenant's id.
        tenant_id: None unless this is the cap on all jobs of a tenant.
        pending: that tenant's pending jobs, up to a bound.
    """

    subject: str
    tenant_id: int | None
    concurrency: int | None
    per_period: int | None
    pending: int
    actor: str
    reason: str
    age: timedelta | None

    @property
    def is_pause(self) -> bool:
        """Whether it lets no job start."""
        return 0 in {self.concurrency, self.per_period}


def list_holds(
    connection: Executor,
    *,
    waiting_gates: Collection[str],
    late_gates: Collection[str],
    waiting_tenants: Collection[int],
    late_tenants: Collection[int],
    queues: Collection[str],
    walked: int,
    counted: int,
    most: int,
) -> list[StoredHold]:
    """Return all pauses, and the caps whose blocked or pending jobs are late.

    Args:
        waiting_gates: the gates of the limits and keys that have blocked jobs.
        late_gates: those of them whose jobs are late.
        waiting_tenants: the tenants that have pending jobs.
        late_tenants: those of them that have pending jobs in a late queue.
        queues: the queues that have pending jobs.
        walked: how many overrides to read, besides those of ``waiting_gates``.
        counted: where the count of each tenant's pending jobs stops.
        most: how many holds of each kind to return.
    """
    params = {
        "waiting_gates": sorted(waiting_gates),
        "late_gates": sorted(late_gates),
        "waiting_tenants": sorted(waiting_tenants),
        "late_tenants": sorted(late_tenants),
        "queues": sorted(queues),
        "walked": walked,
        "counted": counted,
        "most": most,
    }
    return fetch_rows(connection, "observe/list_holds", params, StoredHold)
