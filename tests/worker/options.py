"""Options for the workers that tests create."""

from __future__ import annotations

from django_pgjobs.conf import get_settings
from django_pgjobs.worker.options import WorkerOptions


def worker_options(**options) -> WorkerOptions:
    """Return the options of a worker with one slot in each pool, and the current settings."""
    defaults = {"queues": None, "is_strict": False, "settings": get_settings()}
    defaults |= {"concurrency": 1, "async_concurrency": 1, "process_concurrency": 1}
    return WorkerOptions(**defaults | options)
