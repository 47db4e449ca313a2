"""``manage.py pgjobs_resume``: resume paused queues, job names or tenants."""

from __future__ import annotations

from ...operations.actions import resume, resume_job
from ...operations.actions.tenant_caps import resume_tenant
from ..queue_command import QueueCommand


class Command(QueueCommand):
    help = "Resume paused queues, job names or tenants, so that their jobs can start again."
    participle = "resumed"
    unchanged = "was not paused"
    apply_to_queue = staticmethod(resume)
    apply_to_job = staticmethod(resume_job)
    apply_to_tenant = staticmethod(resume_tenant)
