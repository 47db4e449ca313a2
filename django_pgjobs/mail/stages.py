"""What a worker does for mail when it claims a newsletter. See ``worker/stages/``.

A *stage* is a feature's step in a worker's handling of each claim. Bulk mail, such as a
newsletter, has its own job name.
"""

from __future__ import annotations

from ..conf import get_settings
from ..schema.mail_names import BULK_EMAIL_JOB
from ..store.mail import outrank_bulk_mail
from ..worker.stages.interface import IntegrationStages, PendingClaim


class MailStages(IntegrationStages):
    """Lets ordinary email overtake bulk mail that waits for the same limit.

    Only a worker with one thread needs this, because job names don't take turns there.
    """

    def check(self, claim: PendingClaim) -> None:
        """When bulk mail is claimed, raise the priority of the ordinary emails that are pending.

        Their sender couldn't do that, because it doesn't know the worker's ``--concurrency``.
        """
        has_limits = (get_settings().email_options or {}).get("limits")
        if not (claim.has_one_thread and has_limits):
            return
        # Take one bulk job for each tenant.
        newsletters = {
            job.tenant_id: job.id for job in claim.jobs if job.job_name == BULK_EMAIL_JOB
        }
        for job_id in newsletters.values():
            outrank_bulk_mail(claim.connection, job_id)
