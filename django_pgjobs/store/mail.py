"""The order and the state of queued email."""

from __future__ import annotations

from .execute import Executor, JobId, execute, run


def outrank_bulk_mail(connection: Executor, bulk_id: JobId) -> None:
    """Raise the priority of the emails that are pending behind the newsletter of this job."""
    execute(connection, "claim/outrank_bulk_mail", {"id": bulk_id})


def read_queued_mail(connection: Executor, ids: list[int]) -> dict[int, bool]:
    """Return whether each of these emails was withdrawn, for those that exist."""
    return dict(run(connection, "handlers/read_queued_mail", {"ids": ids}))
