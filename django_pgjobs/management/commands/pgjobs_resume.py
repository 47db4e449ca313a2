"""``manage.py pgjobs_resume``: resume paused queues, job names or tenants."""

from __future__ import annotations

from typing import Any

from ...operations.actions import resume, resume_job
from ...operations.actions.tenant_caps import resume_tenant
from ..interaction import shell_user
from ..queue_command import QueueCommand


class Command(QueueCommand):
    help = "Resume paused queues, job names or tenants, so that their jobs can start again."
    participle = "resumed"
    unchanged = "was not paused"

    def apply(self, queue: str, options: dict[str, Any]) -> bool:
        return resume(shell_user(), queue, reason=options["reason"])

    def apply_to_job(self, name: str, options: dict[str, Any]) -> bool:
        return resume_job(shell_user(), name, reason=options["reason"])

    def apply_to_tenant(self, tenant_id: int, options: dict[str, Any]) -> bool:
        return resume_tenant(shell_user(), tenant_id, reason=options["reason"])
