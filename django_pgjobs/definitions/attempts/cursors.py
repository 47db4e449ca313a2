"""Checkpoints: the cursor from which a job's next attempt resumes."""

from __future__ import annotations

from typing import Any, Final

from ...conf import get_connection, get_settings
from ...exceptions import LeaseLost
from ...store.cursors import save_cursor, take_cursor
from ..arguments.payloads import decode_value, encode_bounded

#: The size limit of a cursor, unless ``MAX_PAYLOAD_BYTES`` is higher.
MAX_CURSOR_BYTES: Final = 1024 * 1024


def cursor_of(job_id: int, fence_token: int) -> Any:
    """Return a job's cursor, or None if it has not been saved yet.

    Raises:
        LeaseLost: this attempt no longer owns the job.
    """
    found = take_cursor(get_connection(), job_id, fence_token)
    if not found:
        raise _lost(job_id, fence_token)
    return None if found[0] is None else decode_value(found[0])


def move_cursor(job_id: int, fence_token: int, value: Any) -> None:
    """Save a job's cursor in the current transaction.

    Raises:
        LeaseLost: this attempt no longer owns the job. The transaction must be rolled back.
        InvalidPayload: the value cannot be stored, or is too large.
    """
    connection = get_connection()
    limit = max(MAX_CURSOR_BYTES, get_settings().max_payload_bytes)
    text = encode_bounded(value, "cursor", limit, "that a cursor may take")
    if save_cursor(connection, job_id, fence_token, text):
        return
    # An attempt that has not read the cursor yet has to take it over first.
    if take_cursor(connection, job_id, fence_token) and save_cursor(
        connection, job_id, fence_token, text
    ):
        return
    raise _lost(job_id, fence_token)


def _lost(job_id: int, fence_token: int) -> LeaseLost:
    return LeaseLost(
        f"The lease of job {job_id} was lost, so this attempt can no longer use its cursor. The "
        "next attempt resumes from the last committed cursor.",
        job_id=job_id,
        fence_token=fence_token,
    )
