"""Models of all tables: to read jobs and to edit configuration.

The tables of jobs are written by the statements in ``sql/`` only, and guarded by the
named constraints of the migrations; nothing here overrides ``save``.
``tests/schema/test_mirror.py`` compares each field with the catalogue.
"""

from __future__ import annotations

from . import internal  # noqa: F401 - registers its models
from .audit import AuditEntry
from .batches import JobBatch
from .breakers import Breaker
from .bulk_acts import BulkAct
from .config import QueueConfig, TenantConfig
from .cursors import JobCursor
from .database import DatabaseState
from .jobs import ActiveJob, CompletedJob, JobAttempt, JobHistory, JobQuerySet
from .limits import Limit
from .quotas import Quota
from .schedules import CronSchedule
from .workers import JobWorker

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
