"""Send a message to a job, in the caller's transaction. See ``JobContext.receive``."""

from __future__ import annotations

from collections import Counter
from hashlib import sha256
from typing import Any, NamedTuple
from uuid import UUID

from django.db import connections, transaction

from ...conf import get_connection, get_settings
from ...exceptions import InvalidPayload
from ...handler.steps.values import (
    StepCipher,
    encode_within_size_limit,
    job_may_have_secrets,
    name_problem,
)
from ...parsing import from_numpy, short_repr
from ...shards import ask_for, on_shard
from ...store.steps.messages import Recipient, find_dead_recipient, find_recipient, insert_message
from ...store.steps.step_rows import resume_jobs
from ..transactions import check_transactions
from ..waking import wake_queues

MessageKey = str | int | UUID | None


class EncodedMessage(NamedTuple):
    """A valid message, with its value as JSON and its key as a digest."""

    name: str
    text: str
    key: str | None


def send_message(
    job_id: int, name: str, value: Any, key: MessageKey = None, *, even_if_dead: bool = False
) -> bool:
    """Send a message, and return whether it was accepted.

    Raises:
        InvalidPayload: the name or the key is invalid, or the value can't be stored.
        EnqueueError: the caller's transaction is not on the job's shard, or the job has too many
            unread messages.
    """
    message = encode_message(name, value, key)
    # ask_for() calls this on each shard, until one has the job.
    return bool(ask_for(job_id, lambda: write_message(job_id, message, even_if_dead=even_if_dead)))


def encode_message(name: str, value: Any, key: MessageKey) -> EncodedMessage:
    """Validate and encode a message, or raise InvalidPayload."""
    if problem := name_problem(name):
        raise InvalidPayload(problem)
    key = from_numpy(key)
    if key == "" or isinstance(key, bool) or not isinstance(key, str | int | UUID | None):
        raise InvalidPayload(
            f"The key of a message must be text, an integer or a UUID, not {short_repr(key)}."
        )
    # Store only a hash, because a key may be long, or personal data.
    digest = None if key is None else sha256(ascii(str(key)).encode()).hexdigest()[:32]
    return EncodedMessage(name, encode_within_size_limit(value, "message"), digest)


def write_message(job_id: int, message: EncodedMessage, *, even_if_dead: bool) -> bool | None:
    """Send an encoded message. Return None if the current shard has no such job that takes it."""
    # The job may die or be redriven between two looks, so the last is for an unfinished one again.
    for is_dead in (False, True, False) if even_if_dead else (False,):
        job = (find_dead_recipient if is_dead else find_recipient)(get_connection(), job_id)
        if job and (is_accepted := _write(job_id, job, message, is_dead=is_dead)) is not None:
            return is_accepted
    return None


def _write(job_id: int, job: Recipient, message: EncodedMessage, *, is_dead: bool) -> bool | None:
    name, text, key = message
    alias = get_settings().database
    if get_settings().shards:
        check_transactions([alias], "message")
    # The ciphertext of a message is bound to its job and tenant.
    owner = StepCipher(job_id, job.tenant_id)
    is_secret = job_may_have_secrets(job.job_name)

    def insert(stored_name: str) -> bool | None:
        """Return whether the message was accepted, or None if the job has finished meanwhile."""
        payload = owner.encrypt(stored_name, text, encrypts=is_secret)
        dead_job = job if is_dead else None
        return insert_message(
            connections[alias], job_id, stored_name, payload, key, topic=name, dead_job=dead_job
        )

    # The first message is stored under the plain name. When receive() times out, it stores a row
    # under that name too, so either the message or the timeout wins. Later messages that have a
    # key are stored as name#key.
    is_accepted = insert(name)
    if is_accepted is False and key is not None:
        is_accepted = insert(f"{name}#{key}")
    if is_accepted:
        # Resume the job only after the commit, or it could run without seeing the message.
        transaction.on_commit(lambda: _resume(alias, job_id, name), using=alias, robust=True)
    return is_accepted


def _resume(alias: str, job_id: int, name: str) -> None:
    """Resume the job if it waits for the message. If this misses it, maintenance does that."""
    with on_shard(alias):
        wake_queues(connections[alias], Counter(resume_jobs(connections[alias], [(job_id, name)])))
