"""Django admin: pages of jobs, attempts, breakers, queues, tenants, schedules and workers.

They change jobs through ``administration.operations`` and in no other way.
"""

from __future__ import annotations

from .attempts import JobAttemptAdmin
from .audit import AuditEntryAdmin
from .batches import JobBatchAdmin
from .breakers import BreakerAdmin
from .health import DatabaseStateAdmin
from .jobs.model_admins import ActiveJobAdmin, CompletedJobAdmin
from .limits import LimitAdmin
from .queues import QueueConfigAdmin
from .quotas import QuotaAdmin
from .schedules import CronScheduleAdmin
from .tenants import TenantConfigAdmin
from .workers import JobWorkerAdmin

__all__ = [
    "ActiveJobAdmin",
    "CompletedJobAdmin",
    "JobAttemptAdmin",
    "AuditEntryAdmin",
    "JobBatchAdmin",
    "BreakerAdmin",
    "DatabaseStateAdmin",
    "LimitAdmin",
    "QueueConfigAdmin",
    "QuotaAdmin",
    "TenantConfigAdmin",
    "CronScheduleAdmin",
    "JobWorkerAdmin",
]
