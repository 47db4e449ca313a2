"""Django admin: pages of jobs, attempts, breakers, queues, tenants, schedules and workers.

They change jobs through ``administration.operations`` and in no other way.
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
