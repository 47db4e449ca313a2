"""A backend for Django's tasks framework: tasks are stored as jobs and run in the same workers."""

from __future__ import annotations

from ..adapters.compat import HAS_TASKS
from ..adapters.versions import explain_outdated

if not HAS_TASKS:
    raise ImportError(
        explain_outdated("django-tasks")
        or 'On Django 5.2, the backend needs the "tasks" extra: pip install django-tasks'
    )

from .backend import PgJobsBackend
from .bulk import enqueue_tasks
from .context import job_context
from .tasks import PgJobsTask

__all__ = ["PgJobsBackend", "PgJobsTask", "enqueue_tasks", "job_context"]
