"""Workers by host, for the overview."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from itertools import groupby
from operator import attrgetter
from typing import Any, Final

from django.db.models import Q, QuerySet
from django.db.models.functions import Now

from ...conf import get_settings
from ...models import JobWorker
from ..common.slots import count_slots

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


def workers_with_liveness() -> QuerySet[Any]:
    """Return workers, with ``is_unresponsive`` true if unresponsive by the database's clock."""
    since = Now() - get_settings().unresponsive_after
    workers: QuerySet[Any] = JobWorker.objects.annotate(is_unresponsive=Q(heartbeat_at__lt=since))
    return workers


def claiming_workers() -> QuerySet[Any]:
    """Return the workers that are neither unresponsive nor draining."""
    return workers_with_liveness().filter(is_unresponsive=False, is_draining=False)


def read_hosts() -> Hosts:
    """Return the workers by host."""
    workers = workers_with_liveness().order_by("hostname")[:_WORKERS_AT_MOST]
    hosts = [
        _host_of(name, list(group)) for name, group in groupby(workers, key=attrgetter("hostname"))
    ]
    unresponsive = sum(host.unresponsive for host in hosts)
    return Hosts(hosts, sum(host.workers for host in hosts) - unresponsive, unresponsive)


def _host_of(name: str, workers: list[Any]) -> Host:
    alive = [worker for worker in workers if not worker.is_unresponsive]
    return Host(
        name,
        len(workers),
        sum(worker.is_unresponsive for worker in workers),
        sum(worker.is_draining for worker in alive),
        sum(worker.running for worker in workers),
        sum(count_slots(worker) for worker in alive if not worker.is_draining),
        min(worker.heartbeat_at for worker in workers),
    )
