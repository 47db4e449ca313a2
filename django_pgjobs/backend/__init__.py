"""A backend for Django's tasks framework: tasks are stored as jobs and run in the same workers."""

from __future__ import annotations

from .backend import PgJobsBackend
from .tasks import PgJobsTask

__all__ = ["PgJobsBackend", "PgJobsTask"]
