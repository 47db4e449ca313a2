"""Integrations: let a higher layer, such as Celery or the outbox, add stages for its own jobs.

The worker can't import those layers. So a job's definition names an ``IntegrationStages`` class
by its import path, and ``Integrations`` loads and calls it. This is not a public API.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from django.utils.module_loading import import_string

from ...definitions.integrations import stages_path
from ...definitions.registry import Registry
from ...store.execute import Executor
from ..options import WorkerOptions
from .claim import PendingClaim
from .finishing import Connection, FinishContext, PendingEnding, RecordedAttempt


class ExcludedQueues(Protocol):
    """The queues of one database that a worker without ``--queues`` leaves to other workers."""

    #: Those that are known at startup.
    declared: frozenset[str]

    def drop_excluded(self, connection: Executor, queues: Iterable[str]) -> list[str]:
        """Return those of some newly discovered queues that this worker should serve."""


class IntegrationStages:
    """One integration's stages, which its handlers name with ``with_worker_stages``.

    They run for each claim or batch that has one of its jobs, and must leave the other jobs alone.
    Each claimer and each finisher has its own instance.
    """

    def find_excluded_queues(
        self, options: WorkerOptions, registry: Registry
    ) -> ExcludedQueues | None:
        """At startup, return the queues that the integration's own workers serve, if any."""
        return None

    def check(self, claim: PendingClaim) -> None:
        """Take part in ``check_claim``."""

    def before_write(
        self, finish_context: FinishContext, connection: Connection, endings: list[PendingEnding]
    ) -> None:
        """Take part in ``before_write``."""

    def after_write(self, finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
        """Take part in ``after_write``."""


class Integrations:
    """Runs the stages of the integrations that some jobs belong to. For one thread."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._by_path: dict[str, IntegrationStages] = {}

    def find_excluded_queues(self, options: WorkerOptions) -> ExcludedQueues | None:
        """Return the queues that one of the declared jobs' integrations serves itself, if any."""
        for stages in self._find({definition.name for definition in self._registry}):
            if excluded := stages.find_excluded_queues(options, self._registry):
                return excluded
        return None

    def check(self, claim: PendingClaim) -> None:
        """Run each integration's ``check``."""
        for stages in self._find({job.job_name for job in claim.jobs}):
            stages.check(claim)

    def before_write(
        self, finish_context: FinishContext, connection: Connection, endings: list[PendingEnding]
    ) -> None:
        """Run each integration's ``before_write``."""
        for stages in self._find({pending.job.job_name for pending in endings}):
            stages.before_write(finish_context, connection, endings)

    def after_write(self, finish_context: FinishContext, recorded: list[RecordedAttempt]) -> None:
        """Run each integration's ``after_write``."""
        for stages in self._find({record.attempt.job.job_name for record in recorded}):
            stages.after_write(finish_context, recorded)

    def _find(self, job_names: set[str]) -> list[IntegrationStages]:
        definitions = filter(None, map(self._registry.peek, job_names))
        paths = sorted(set(filter(None, map(stages_path, definitions))))
        for path in paths:
            if path not in self._by_path:
                self._by_path[path] = import_string(path)()
        return [self._by_path[path] for path in paths]
