"""Warn if a strict worker's queues share a limit, where the order of the queues has no effect."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterable

from ..definitions.definition import JobDefinition
from .options import WorkerOptions

logger = logging.getLogger("django_pgjobs")


def warn_of_shared_limits(options: WorkerOptions, jobs: Iterable[JobDefinition]) -> None:
    """Log a warning for each limit at which jobs of several strict queues have one priority."""
    if not (options.is_strict and options.queues):
        return
    lines: defaultdict[tuple[str, bool, bool, int], set[str]] = defaultdict(set)
    for job in jobs:
        queue = job.queue or options.settings.default_queue
        for limit in job.limits:
            # Jobs that count a limit by different kinds of key never wait in one line.
            lines[limit.name, limit.per_tenant, bool(limit.by), job.priority].add(queue)
    shared: dict[str, list[str]] = {}
    for line, queues in lines.items():
        in_order = [queue for queue in options.queues if queue in queues]
        if len(in_order) > 1:
            shared.setdefault(line[0], in_order)
    for name, in_order in shared.items():
        logger.warning(
            "The queues %s share the limit %r at equal priorities. At a limit, priority decides "
            "the order, and --strict has no effect. Give the jobs in %r a higher priority.",
            ", ".join(map(repr, in_order)),
            name,
            in_order[0],
        )
