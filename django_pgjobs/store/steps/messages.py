"""The messages that are sent to jobs. A message's *topic* is the name that it was sent with."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from ...exceptions import EnqueueError
from ..execute import Executor, fetch_rows, fetch_value, run

#: The number of messages that a job can have without having received them.
MAX_UNREAD: Final = 1_000


@dataclass(frozen=True, slots=True)
class Recipient:
    """The job that a message is for."""

    job_name: str
    tenant_id: int


def find_recipient(connection: Executor, job_id: int) -> Recipient | None:
    """Return an unfinished job, or None."""
    rows = fetch_rows(connection, "steps/find_recipient", {"job_id": job_id}, Recipient)
    return next(iter(rows), None)


def find_dead_recipient(connection: Executor, job_id: int) -> Recipient | None:
    """Return a dead job, or None."""
    rows = fetch_rows(connection, "steps/find_dead_recipient", {"job_id": job_id}, Recipient)
    return next(iter(rows), None)


def count_unread_messages(connection: Executor, job_id: int) -> int:
    """Return how many messages a job has accepted and not received."""
    return int(fetch_value(connection, "steps/count_unread_messages", {"job_id": job_id}))


def insert_message(
    connection: Executor,
    job_id: int,
    name: str,
    payload: str,
    key: str | None = None,
    *,
    topic: str | None = None,
    dead_job: Recipient | None = None,
) -> bool | None:
    """Store a message. Return whether it was accepted, or None if the job is finished or gone.

    ``name`` is unique within the job, and ``topic`` is the name that the message was sent with.
    ``key`` is unique within the topic. ``dead_job`` is the result of ``find_dead_recipient``.
    """
    params = {"job_id": job_id, "name": name, "topic": topic or name, "key": key}
    params |= {"payload": payload, "limit": MAX_UNREAD}
    params["dead_tenant_id"] = dead_job.tenant_id if dead_job else None
    rows = run(connection, "steps/insert_message", params)
    if not rows:
        return None
    is_accepted, is_full = rows[0]
    if is_full:
        raise EnqueueError(
            f"Job {job_id} already has {MAX_UNREAD} unread messages. Send this one again after "
            "the job has received some."
        )
    return bool(is_accepted)
