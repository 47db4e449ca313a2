"""The queues that a worker starts with, and those that it must not discover later."""

from __future__ import annotations

import logging
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final

from ...definitions.registry import Registry
from ...store.execute import Executor
from ..options import DEFAULT_WEIGHT, MAX_WEIGHT, WorkerOptions
from ..stages.integrations import ExcludedQueues, Integrations

logger = logging.getLogger("django_pgjobs.worker")

#: ``default:6``, or the second half of Sidekiq's ``default,6``. Both are valid queue names.
_FOREIGN_WEIGHT: Final = re.compile(r"(?:(?P<queue>.+):)?(?P<weight>[1-9][0-9]*)")


@dataclass(slots=True)
class _ExcludedQueues:
    """The queues of ``--exclude-queues``, besides those that an integration serves itself."""

    declared: frozenset[str]
    of_integration: ExcludedQueues | None

    def exclude(self, connection: Executor, queues: Iterable[str]) -> list[str]:
        rest = sorted(set(queues) - self.declared)
        return self.of_integration.exclude(connection, rest) if self.of_integration else rest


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
    declared = {definition.queue or default for definition in registry} | {default}
    for queue in sorted(set(options.queues or options.excluded_queues) - declared):
        message = "no job declares this queue: queue=%s declared=%s"
        logger.warning(message, queue, ",".join(sorted(declared)))
    if options.queues is None:
        served = declared - excluded.declared if excluded else declared
        return dict.fromkeys(sorted(served), DEFAULT_WEIGHT)
    _warn_of_foreign_weights(options.queues, declared)
    return dict(options.queues)


def _warn_of_foreign_weights(queues: Iterable[str], declared: Collection[str]) -> None:
    previous = None
    for name in queues:
        match = _FOREIGN_WEIGHT.fullmatch(name)
        if match and name not in declared and int(match["weight"]) <= MAX_WEIGHT:
            intended_queue = match["queue"] or previous
            if intended_queue in declared:
                message = "%r is read as the name of a queue. To set a weight, write %s=%s."
                logger.warning(message, name, intended_queue, match["weight"])
        previous = name
