"""The order and the state of queued email."""

from __future__ import annotations

from .execute import Executor, JobId, execute, is_in_transaction, run


def outrank_bulk_mail(connection: Executor, bulk_id: JobId) -> None:
    """Raise the priority of the emails that are pending behind the newsletter of this job."""
    execute(connection, "claim/outrank_bulk_mail", {"id": bulk_id})


def read_queued_mail(connection: Executor, ids: list[int]) -> dict[int, bool]:
    """Return whether each of these emails was withdrawn, for those that exist."""
    return dict(run(connection, "handlers/read_queued_mail", {"ids": ids}))


def delete_mail_content(connection: Executor, job_id: int, claims: int) -> None:
    """Delete the content from an email's arguments, unless its job has been claimed again."""
    params = {"id": job_id, "claims": claims, "is_alone": not is_in_transaction(connection)}
    execute(connection, "handlers/delete_mail_content", params)
