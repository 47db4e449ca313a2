"""The order of queued email."""

from __future__ import annotations

from .execute import Executor, JobId, execute


def outrank_bulk_mail(connection: Executor, bulk_id: JobId) -> None:
    """Raise the priority of the emails that are pending behind the newsletter of this job."""
    execute(connection, "claim/outrank_bulk_mail", {"id": bulk_id})
