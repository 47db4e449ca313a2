"""The liveness of workers and maintenance, the workers' slots by queue, and their hosts.

A queue may be able to use only some of a worker's slots.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from itertools import groupby
from operator import attrgetter
from typing import Any, Final

from django.db.models import QuerySet
from django.db.models.functions import Now

from ...models import JobWorker
from ...models.internal import MaintenanceLeader
from ...models.workers import is_unresponsive

_WORKERS_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True)
class Host:
    """The workers on one host.

    Attributes:
        name: The hostname.
        workers: The number of workers.
        unresponsive: How many of them have missed two heartbeats.
        draining: How many of the responsive ones have stopped claiming jobs.
        running: The number of jobs in flight.
        slots: The usable slots of the workers that are still claiming jobs.
        last_seen: The oldest of the workers' latest heartbeats.
    """

    name: str
    workers: int
    unresponsive: int
    draining: int
    running: int
    slots: int
    last_seen: datetime


@dataclass(frozen=True, slots=True)
class Hosts:
    """All hosts, with the total numbers of live and unresponsive workers."""

    hosts: list[Host]
    alive: int
    unresponsive: int


@dataclass(frozen=True, slots=True)
class Slots:
    """The slots that some of a worker's queues can use, and how many of them are busy."""

    queues: list[str]
    busy: int
    total: int

    @property
    def load(self) -> float:
        """The busy fraction, from 0 to 1."""
        return min(1.0, self.busy / max(1, self.total))


def workers_with_liveness() -> QuerySet[Any]:
    """Return workers, with ``is_unresponsive`` true if unresponsive by the database's clock."""
    workers: QuerySet[Any] = JobWorker.objects.annotate(is_unresponsive=is_unresponsive())
    return workers


def claiming_workers() -> QuerySet[Any]:
    """Return the workers that are neither unresponsive nor draining."""
    return workers_with_liveness().filter(is_unresponsive=False, is_draining=False)


def find_leader() -> str | None:
    """Return the process that runs maintenance, or None if no lease for that is held."""
    leases = MaintenanceLeader.objects.filter(expires_at__gt=Now())
    return leases.order_by("-expires_at").values_list("leader_id", flat=True).first()


def read_hosts() -> Hosts:
    """Return the workers by host."""
    workers = workers_with_liveness().order_by("hostname")[:_WORKERS_AT_MOST]
    hosts = [
        _summarize_host(name, list(group))
        for name, group in groupby(workers, key=attrgetter("hostname"))
    ]
    unresponsive = sum(host.unresponsive for host in hosts)
    return Hosts(hosts, sum(host.workers for host in hosts) - unresponsive, unresponsive)


def _summarize_host(name: str, workers: list[Any]) -> Host:
    alive = [worker for worker in workers if not worker.is_unresponsive]
    return Host(
        name=name,
        workers=len(workers),
        unresponsive=sum(worker.is_unresponsive for worker in workers),
        draining=sum(worker.is_draining for worker in alive),
        running=sum(worker.running for worker in workers),
        slots=sum(count_slots(worker) for worker in alive if not worker.is_draining),
        last_seen=min(worker.heartbeat_at for worker in workers),
    )


def worker_slots(worker: JobWorker) -> list[Slots]:
    """Return the slots as of the last heartbeat. Queues with the same numbers are listed once."""
    queues: dict[tuple[int, int], list[str]] = {}
    for queue in worker.queues:
        total = int(worker.slots.get(queue, {}).get("all", worker.concurrency))
        busy = total - worker.free_for(queue)
        queues.setdefault((busy, total), []).append(queue)
    slots = [Slots(names, busy, total) for (busy, total), names in queues.items()]
    return slots or [Slots([], worker.running, worker.concurrency)]


def count_slots(worker: JobWorker) -> int:
    """Estimate how many slots a worker's queues can use in all. It errs toward ``concurrency``."""
    # Queues with the same number of slots are assumed to share them.
    distinct_totals = {slots.total for slots in worker_slots(worker)}
    return min(int(worker.concurrency), sum(distinct_totals))
