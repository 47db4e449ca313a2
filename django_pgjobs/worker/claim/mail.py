"""Let an email pass a limited newsletter on a single thread, where job names don't take turns."""

from __future__ import annotations

from collections.abc import Sequence

from ...schema.mail_names import BULK_EMAIL_JOB
from ...store.claim import ClaimedJob
from ...store.mail import outrank_bulk_mail
from .context import ClaimContext


def let_mail_overtake(context: ClaimContext, claimed: Sequence[ClaimedJob]) -> None:
    """Give emails the priority that their sender, who can't see ``--concurrency``, has not."""
    has_limits = (context.settings.email_options or {}).get("limits")
    if context.options.concurrency > 1 or not has_limits:
        return
    newsletters = {job.tenant_id: job.id for job in claimed if job.job_name == BULK_EMAIL_JOB}
    for job_id in newsletters.values():
        outrank_bulk_mail(context.session.connection, job_id)
