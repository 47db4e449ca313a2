"""Models for all tables. Use them to read jobs and to edit configuration.

Only the statements in ``store/`` write to the job tables, and named constraints in the migrations
protect them. Only ``MaintainedModel`` overrides ``save``. ``tests/schema/test_mirror.py`` compares
each field with the PostgreSQL catalog.
"""

from __future__ import annotations

from . import (  # noqa: F401 - registers their models
    celery,
    internal,
    job_names,
    steps,
)
from .audit import AuditEntry, BulkAct
from .config import QueueConfig, Quota, TenantConfig
from .gates import Breaker, JobBatch, Limit
from .jobs import ActiveJob, CompletedJob, JobAttempt, JobHistory, JobQuerySet
from .manager import exclude_from_cachalot
from .schedules import CronSchedule
from .steps import JobCursor
from .workers import DatabaseState, JobWorker

# Models are imported before the ready() of any app, which is when cachalot reads its settings.
exclude_from_cachalot()

__all__ = [
    "ActiveJob",
    "AuditEntry",
    "Breaker",
    "BulkAct",
    "CompletedJob",
    "CronSchedule",
    "DatabaseState",
    "JobAttempt",
    "JobBatch",
    "JobCursor",
    "JobHistory",
    "JobQuerySet",
    "JobWorker",
    "Limit",
    "QueueConfig",
    "Quota",
    "TenantConfig",
]
