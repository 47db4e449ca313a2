"""Warn of Celery tasks that wait in a queue without a worker.

``pgjobs_worker`` leaves Celery's queues to ``celery worker`` unless ``--queues`` lists them, so a
site that runs only the former would never notice its tasks. The worker doesn't take them instead:
a ``celery worker`` may be about to start, as in a deploy or on a machine that scales to zero.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from django.db import connections

from ..conf import PgJobsSettings
from ..definitions.registry import Registry
from ..store.celery_tasks import is_task_next, list_unserved_queues

logger = logging.getLogger("django_pgjobs.worker")


def find_unserved_tasks(settings: PgJobsSettings, registry: Registry) -> set[str]:
    """Return the queues that have a Celery task at the front, and no live worker."""
    if not any(definition.is_foreign for definition in registry):
        return set()
    connection = connections[settings.database]
    unserved = list_unserved_queues(connection, unresponsive_after=settings.unresponsive_after)
    return {queue for queue in unserved if is_task_next(connection, queue)}


def warn_of_unserved_tasks(queues: Iterable[str], alias: str) -> None:
    """Log a warning for each of these queues, with both ways to serve it."""
    for queue in sorted(queues):
        logger.warning(
            "Celery tasks are waiting in the queue %r, which no worker serves. Start celery "
            "worker -Q %s, or list the queue in --queues of pgjobs_worker. database=%s",
            queue,
            queue,
            alias,
        )
