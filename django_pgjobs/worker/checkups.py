"""Checkups: a running worker looks for missing maintenance, unserved tasks and unsynced schedules.

All are normal for a moment during a deploy, so a check at startup can't judge them. The worker
writes the differing schedules to its row, because the process that checks health may run other
code, and doesn't know how long they have differed.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass, field
from threading import Event
from typing import Final

from django.db import connections

from ..conf import PgJobsSettings
from ..definitions.registry import Registry
from ..operations.schedules.declared_schedules import list_unsynced
from ..shards import on_shard
from ..store.celery.tasks import is_task_next, list_unserved_queues
from ..store.connections.outage_log import describe
from ..store.execute import WorkerId
from ..store.monitoring.workers import read_vitals, record_unsynced_schedules

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds until the first checkup.
_FIRST_CHECKUP_AFTER: Final = 5.0

#: Seconds until the next checkup: after one has found a problem, and otherwise.
_RECHECK_AFTER: Final = 10.0
_CHECKUP_EVERY: Final = 60.0

#: How many checkups in a row must miss a process before the worker warns. After only one, that
#: process may be starting, or maintenance may be changing its leader.
_MISSES_BEFORE_WARNING: Final = 2


@dataclass(slots=True)
class Checkup:
    """Checks one database for a worker, which ``maintains`` if its process runs maintenance."""

    settings: PgJobsSettings
    registry: Registry
    worker_id: WorkerId
    maintains: bool
    _misses: int = field(default=0, init=False)
    #: For each queue with unserved Celery tasks, how many checkups in a row have found it so.
    _unserved: dict[str, int] = field(default_factory=dict, init=False)

    def run(self, stopping: Event) -> None:
        """Check at intervals until ``stopping`` is set, and keep no connection in between."""
        pause = _FIRST_CHECKUP_AFTER
        while not stopping.wait(pause):
            try:
                pause = _RECHECK_AFTER if self.check() else _CHECKUP_EVERY
            except Exception as error:
                logger.info("A checkup failed, will retry: %s", describe(error))
                pause = _CHECKUP_EVERY
            connections.close_all()

    def check(self) -> bool:
        """Check once. Return whether to check again soon."""
        with on_shard(self.settings.database):
            if not self.maintains:
                self._look_for_maintenance()
            self._look_for_unserved_tasks()
            names = list_unsynced(self.registry)
        record_unsynced_schedules(
            connections[self.settings.database],
            names,
            worker_id=self.worker_id,
            owner=self.settings.schedule_owner,
        )
        all_misses = [self._misses, *self._unserved.values()]
        may_warn_soon = any(0 < misses < _MISSES_BEFORE_WARNING for misses in all_misses)
        return bool(names) or may_warn_soon

    def _look_for_unserved_tasks(self) -> None:
        queues = find_unserved_tasks(self.settings, self.registry)
        self._unserved = {queue: self._unserved.get(queue, 0) + 1 for queue in queues}
        lasting = [queue for queue in queues if self._unserved[queue] == _MISSES_BEFORE_WARNING]
        warn_of_unserved_tasks(lasting, self.settings.database)

    def _look_for_maintenance(self) -> None:
        alias = self.settings.database
        vitals = read_vitals(connections[alias], lost_after=self.settings.lease_duration)
        self._misses = 0 if vitals.leader_id else self._misses + 1
        if self._misses == _MISSES_BEFORE_WARNING:
            logger.warning(
                "The maintenance process is not running, so schedules don't fire and the jobs of "
                "crashed workers are not recovered. This worker's options or role leave that to "
                "another process: start manage.py pgjobs_maintain. database=%s",
                alias,
            )


def find_unserved_tasks(settings: PgJobsSettings, registry: Registry) -> set[str]:
    """Return the queues that have a Celery task at the front, and no live worker."""
    if not any(definition.is_foreign for definition in registry):
        return set()
    connection = connections[settings.database]
    unserved = list_unserved_queues(connection, unresponsive_after=settings.unresponsive_after)
    return {queue for queue in unserved if is_task_next(connection, queue)}


def warn_of_unserved_tasks(queues: Iterable[str], alias: str) -> None:
    """Log a warning for each of these queues, with both ways to serve it.

    ``pgjobs_worker`` leaves Celery's queues to ``celery worker`` unless ``--queues`` lists them,
    so a site that runs only the former would never notice its tasks. The worker doesn't take them
    instead: a ``celery worker`` may be about to start, as in a deploy or on a machine that scales
    to zero.
    """
    for queue in sorted(queues):
        logger.warning(
            "Celery tasks are waiting in the queue %r, which no worker serves. Start celery "
            "worker -Q %s, or list the queue in --queues of pgjobs_worker. database=%s",
            queue,
            queue,
            alias,
        )
