"""Warn at startup if Django's connection pool is too small for a worker's threads."""

from __future__ import annotations

import logging

from ...definitions.pools import ASYNC
from ...definitions.registry import Registry
from ...store.connections.backends import read_pool_sizes
from ..options import WorkerOptions
from ..pools.pool import pools_wanted

logger = logging.getLogger("django_pgjobs.worker")


def warn_of_small_pools(options: WorkerOptions, registry: Registry) -> None:
    """Log a warning for each connection pool with fewer connections than handler threads."""
    # A child process has a connection pool of its own, and runs one job at a time.
    threads = options.concurrency + options.spare_threads
    if ASYNC in pools_wanted(registry, options.pool):
        threads += options.settings.async_threads
    for alias, size in read_pool_sizes().items():
        if size < threads:
            logger.warning(
                "The connection pool of DATABASES[%r] has %d connections, but the worker runs "
                "handlers in %d threads. Jobs will wait for a connection, and fail if that times "
                "out. Raise max_size in OPTIONS['pool'], or lower the concurrency.",
                alias,
                size,
                threads,
            )
