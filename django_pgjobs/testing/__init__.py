"""Test helpers: check what was enqueued, and run it without a worker process."""

from __future__ import annotations

from .assertions import assert_enqueued, assert_not_enqueued, enqueued
from .clock import advance
from .eager import eager_jobs
from .rows import enqueue_old_version, make_job
from .runs import JobRun, run_jobs
from .statements import intercept_statements

__all__ = [
    "JobRun",
    "advance",
    "assert_enqueued",
    "assert_not_enqueued",
    "eager_jobs",
    "enqueue_old_version",
    "enqueued",
    "make_job",
    "run_jobs",
]

intercept_statements()
