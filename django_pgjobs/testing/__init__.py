"""Test helpers: check what was enqueued, and run it without a worker process."""

from __future__ import annotations

from .assertions import assert_enqueued, assert_not_enqueued, enqueued
from .clock import advance
from .rows import make_job
from .runs import JobRun, run_jobs

__all__ = [
    "JobRun",
    "advance",
    "assert_enqueued",
    "assert_not_enqueued",
    "enqueued",
    "make_job",
    "run_jobs",
]
