"""Checkpoints: the cursor from which a job's next attempt resumes.

An attempt *takes over* the cursor before it uses it. From then on, the writes of earlier attempts
fail the fencing check.
"""

from __future__ import annotations

import json
from typing import Any, Final

from ..arguments.dict_order import describe_result_order, restore_order
from ..arguments.payloads import decode_stored, encode_bounded
from ..conf import get_connection, get_settings
from ..exceptions import LeaseLost
from ..store.run.cursors import save_cursor, take_cursor
from .encryption import CURSOR, is_encrypted_with_current_key

#: The size limit of a cursor, unless ``MAX_PAYLOAD_BYTES`` is higher.
MAX_CURSOR_BYTES: Final = 1024 * 1024


def load_cursor(job_id: int, fence_token: int) -> Any:
    """Return a job's cursor, or None if it has not been saved yet.

    Raises:
        LeaseLost: this attempt no longer owns the job.
        EncryptionKeyMissing: this process doesn't have its key.
    """
    return decode_stored(CURSOR.decrypt(job_id, _take_over_and_read(job_id, fence_token)))


def _take_over_and_read(job_id: int, fence_token: int) -> Any:
    rows = take_cursor(get_connection(), job_id, fence_token)
    if not rows:
        raise _lease_lost_error(job_id, fence_token)
    text, order = rows[0]
    return restore_order(json.loads(text or "null"), order)


def store_cursor(job_id: int, fence_token: int, value: Any, *, encrypts: bool = False) -> None:
    """Save a job's cursor in the current transaction.

    Raises:
        LeaseLost: this attempt no longer owns the job. The transaction must be rolled back.
        InvalidPayload: the value cannot be stored, or is too large.
    """
    connection = get_connection()
    limit = max(MAX_CURSOR_BYTES, get_settings().max_payload_bytes)
    text = encode_bounded(value, "cursor", limit, "that a cursor may take")
    if encrypts:
        text = _encrypt(job_id, json.loads(text), _take_over_and_read(job_id, fence_token))
    order = describe_result_order(text)
    if save_cursor(connection, job_id, fence_token, text, order):
        return
    # An attempt that has not read the cursor yet has to take it over first.
    if not take_cursor(connection, job_id, fence_token):
        raise _lease_lost_error(job_id, fence_token)
    if not save_cursor(connection, job_id, fence_token, text, order):
        raise _lease_lost_error(job_id, fence_token)


def _encrypt(job_id: int, value: Any, stored: Any) -> str:
    # Encrypting gives a new ciphertext each time. Reuse the stored one for an unchanged cursor,
    # because saving the same cursor again must not count as progress.
    if is_encrypted_with_current_key(stored):
        stored_value = CURSOR.decrypt(job_id, stored)
        # Compare by repr(), because == doesn't tell 1 from 1.0 or True.
        if repr(stored_value) == repr(value):
            return json.dumps(stored)
    return CURSOR.dumps(job_id, value)


def _lease_lost_error(job_id: int, fence_token: int) -> LeaseLost:
    return LeaseLost(
        f"The lease of job {job_id} was lost, so this attempt can no longer use its cursor. The "
        "next attempt resumes from the last committed cursor.",
        job_id=job_id,
        fence_token=fence_token,
    )
