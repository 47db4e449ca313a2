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

_WORKERS_AT_MOST: Final = 1_000


@dataclass(frozen=True, slots=True)
class Host:
    """The workers of one machine.

    Attributes:
        name: of the host.
        workers: how many.
        silent: how many of them have missed two heartbeats.
        draining: how many of the others claim nothing more.
        running: jobs that they have.
        slots: jobs that the rest can run at a time.
        heard_at: the last heartbeat of the one that is silent longest.
    """

    name: str
    workers: int
    silent: int
    draining: int
    running: int
    slots: int
    heard_at: datetime


@dataclass(frozen=True, slots=True)
class Hosts:
    """All of them, with the number of workers that are alive and silent."""

    hosts: list[Host]
    alive: int
    silent: int


def workers_with_silence() -> QuerySet[Any]:
    """Return all workers, each with ``is_silent`` by the server's clock."""
    since = Now() - get_settings().silent_after
    workers: QuerySet[Any] = JobWorker.objects.annotate(is_silent=Q(heartbeat_at__lt=since))
    return workers


def claiming_workers() -> QuerySet[Any]:
    """Return the workers that are neither silent nor draining."""
    return workers_with_silence().filter(is_silent=False, is_draining=False)


def read_hosts() -> Hosts:
    """Return the workers by host."""
    workers = workers_with_silence().order_by("hostname")[:_WORKERS_AT_MOST]
    hosts = [
        _host_of(name, list(group)) for name, group in groupby(workers, key=attrgetter("hostname"))
    ]
    silent = sum(host.silent for host in hosts)
    return Hosts(hosts, sum(host.workers for host in hosts) - silent, silent)


def _host_of(name: str, workers: list[Any]) -> Host:
    alive = [worker for worker in workers if not worker.is_silent]
    return Host(
        name,
        len(workers),
        sum(worker.is_silent for worker in workers),
        sum(worker.is_draining for worker in alive),
        sum(worker.running for worker in workers),
        sum(worker.concurrency for worker in alive if not worker.is_draining),
        min(worker.heartbeat_at for worker in workers),
    )
