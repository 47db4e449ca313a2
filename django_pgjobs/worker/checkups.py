"""Checkups: a running worker looks for missing maintenance, and for schedules that differ.

Both are normal for a moment during a deploy, so a check at startup can't judge them. The worker
writes the differing schedules to its row, because the process that checks health may run other
code, and doesn't know how long they have differed.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from threading import Event
from typing import Final

from django.db import connections

from ..administration.cron.declared_schedules import list_unsynced
from ..conf import PgJobsSettings
from ..definitions.registry import Registry
from ..shards import on_shard
from ..store.execute import WorkerId
from ..store.monitoring.workers import read_vitals, record_unsynced_schedules
from .outages import describe

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds until the first checkup.
_FIRST_CHECKUP_AFTER: Final = 5.0

#: Seconds until the next checkup: after one has found a problem, and otherwise.
_RECHECK_AFTER: Final = 10.0
_CHECKUP_EVERY: Final = 60.0

#: How many checkups in a row must find no maintenance before the worker warns. After only one, it
#: may be starting, or changing its leader.
_MISSES_BEFORE_WARNING: Final = 2


@dataclass(slots=True)
class Checkup:
    """Checks one database for a worker, which ``maintains`` if its process runs maintenance."""

    settings: PgJobsSettings
    registry: Registry
    worker_id: WorkerId
    maintains: bool
    _misses: int = field(default=0, init=False)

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
            names = list_unsynced(self.registry)
        record_unsynced_schedules(
            connections[self.settings.database],
            names,
            worker_id=self.worker_id,
            owner=self.settings.schedule_owner,
        )
        may_warn_soon = 0 < self._misses < _MISSES_BEFORE_WARNING
        return bool(names) or may_warn_soon

    def _look_for_maintenance(self) -> None:
        alias = self.settings.database
        vitals = read_vitals(connections[alias], lost_after=self.settings.lease_duration)
        self._misses = 0 if vitals.leader_id else self._misses + 1
        if self._misses == _MISSES_BEFORE_WARNING:
            logger.warning(
                "The maintenance process is not running, so schedules don't fire and the jobs of "
                "crashed workers are not recovered. Start manage.py pgjobs_maintain, or run "
                "pgjobs_worker with --maintain. database=%s",
                alias,
            )
