"""Django admin pages for jobs, attempts, queues, limits, tenants, schedules and workers.

The pages change jobs only through the ``operations`` package.
"""

from __future__ import annotations

from .attempts import JobAttemptAdmin
from .audit.model_admin import AuditEntryAdmin
from .gates.batches import JobBatchAdmin
from .gates.breakers import BreakerAdmin
from .gates.limits import LimitAdmin
from .health import DatabaseStateAdmin
from .jobs.model_admins import ActiveJobAdmin, CompletedJobAdmin
from .queues.model_admin import QueueConfigAdmin
from .quotas import QuotaAdmin
from .schedules.model_admin import CronScheduleAdmin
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
