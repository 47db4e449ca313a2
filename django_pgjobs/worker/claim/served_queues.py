"""Choose the queues that a worker serves at startup, and those that it skips.

A worker without ``--queues`` also serves any queue that it later finds in the database, unless
that queue is excluded.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from ...definitions.registry import Registry
from ...store.execute import Executor
from ..options import DEFAULT_WEIGHT, MAX_WEIGHT, WorkerOptions
from ..stages.interface import ExcludedQueues, Integrations

logger = logging.getLogger("django_pgjobs.worker")

#: A weight in another queue system's syntax. The worker reads ``default:6``, or the ``6`` of
#: Sidekiq's ``default,6``, as the name of a queue.
_OTHER_WEIGHT_SYNTAX: Final = re.compile(r"(?:(?P<queue>.+):)?(?P<weight>[1-9][0-9]*)")


@dataclass(slots=True)
class _ExcludedQueues:
    """The queues to skip: those of ``--exclude-queues``, plus those that Celery's workers run."""

    #: The names of the excluded queues that are known at startup.
    declared: frozenset[str]
    #: The queues that an integration such as Celery excludes. It may find more in the database.
    of_integration: ExcludedQueues | None

    def drop_excluded(self, connection: Executor, queues: Iterable[str]) -> list[str]:
        """Drop the excluded ones from ``queues``, and return those that the worker may serve."""
        rest = sorted(set(queues) - self.declared)
        return self.of_integration.drop_excluded(connection, rest) if self.of_integration else rest


def find_excluded_queues(options: WorkerOptions, registry: Registry) -> ExcludedQueues | None:
    """Return the queues that a worker without ``--queues`` leaves to other workers, if any."""
    excluded = Integrations(registry).find_excluded_queues(options)
    if not options.excluded_queues:
        return excluded
    names = frozenset(options.excluded_queues).union(excluded.declared if excluded else ())
    return _ExcludedQueues(names, excluded)


def choose_queues(
    options: WorkerOptions, registry: Registry, excluded: ExcludedQueues | None
) -> dict[str, int]:
    """Return the weight of each queue to serve at startup, and warn of likely mistakes."""
    default = options.settings.default_queue
    job_queues = {definition.queue or default for definition in registry} | {default}
    for queue in sorted(set(options.queues or options.excluded_queues) - job_queues):
        message = "no job declares this queue: queue=%s declared=%s"
        logger.warning(message, queue, ",".join(sorted(job_queues)))
    if options.queues is None:
        # Serve every queue that a job definition names, except the excluded ones.
        served = job_queues - excluded.declared if excluded else job_queues
        return dict.fromkeys(sorted(served), DEFAULT_WEIGHT)
    _warn_of_other_weight_syntax(options.queues, job_queues)
    return dict(options.queues)


def _warn_of_other_weight_syntax(queues: Iterable[str], job_queues: Collection[str]) -> None:
    """Warn of each name in ``--queues`` that looks like a weight for one of ``job_queues``."""
    previous = None
    for name in queues:
        match = _OTHER_WEIGHT_SYNTAX.fullmatch(name)
        if match and name not in job_queues and int(match["weight"]) <= MAX_WEIGHT:
            intended_queue = match["queue"] or previous
            if intended_queue in job_queues:
                message = "%r is read as the name of a queue. To set a weight, write %s=%s."
                logger.warning(message, name, intended_queue, match["weight"])
        previous = name
