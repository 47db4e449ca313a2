"""The queues that ``pgjobs_worker`` leaves to ``celery worker``.

Without ``--queues``, a worker serves every queue that it discovers, except Celery's. Those are the
queues that Celery tasks declare and no job does, and any other queue whose next job is a Celery
task, as after ``apply_async(queue="reports")``.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass, field
from time import monotonic
from typing import Final

from ...definitions.registry import Registry
from ...states import SETTLE_QUEUE
from ...store.celery.tasks import is_task_next
from ...store.execute import Executor
from ...worker.options import WorkerOptions
from ...worker.stages.interface import IntegrationStages

logger = logging.getLogger("django_pgjobs.worker")

#: Seconds until an undeclared queue that had a Celery task is checked again.
_RECHECK_AFTER: Final = 30.0


class CeleryStages(IntegrationStages):
    """What a worker does differently if the project has Celery tasks. See ``worker/stages/``."""

    def find_excluded_queues(
        self, options: WorkerOptions, registry: Registry
    ) -> CeleryQueues | None:
        """Return the queues that are left to ``celery worker``."""
        return find_celery_queues(options, registry)


@dataclass(slots=True)
class CeleryQueues:
    """Tells Celery's queues from the others. ``declared`` are those that only tasks declare."""

    declared: frozenset[str]
    #: When a Celery task was found in each undeclared queue.
    _found: dict[str, float] = field(default_factory=dict)

    def drop_excluded(self, connection: Executor, queues: Iterable[str]) -> list[str]:
        """Return those of the newly discovered ``queues`` that the worker may serve.

        That leaves out Celery's queues, and those that have no next job to judge by.
        """
        now = monotonic()
        self._found = {name: at for name, at in self._found.items() if now < at + _RECHECK_AFTER}
        unknown = sorted(set(queues).difference(self.declared, self._found))
        answers = {queue: is_task_next(connection, queue) for queue in unknown}
        self._found |= {queue: now for queue in unknown if answers[queue]}
        return [queue for queue in unknown if answers[queue] is False]


def find_celery_queues(options: WorkerOptions, registry: Registry) -> CeleryQueues | None:
    """Return the queues that a worker leaves alone, or None if it has no reason to."""
    if options.queues is not None:
        return None
    task_queues = {job.queue for job in registry if job.is_foreign and job.queue} - {SETTLE_QUEUE}
    default = options.settings.default_queue
    job_queues = {job.queue or default for job in registry if not job.is_foreign}
    for queue in sorted(task_queues & job_queues):
        logger.warning(
            "jobs and Celery tasks share a queue, so this worker runs both. To leave the tasks to "
            "celery worker, give the jobs another queue or PGJOBS['DEFAULT_QUEUE']: queue=%s",
            queue,
        )
    if celery_queues := task_queues - job_queues:
        logger.info("queues are left to celery worker: queues=%s", ",".join(sorted(celery_queues)))
    return CeleryQueues(frozenset(celery_queues)) if task_queues else None
