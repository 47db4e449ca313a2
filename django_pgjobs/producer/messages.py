"""Send a message to a job, in the caller's transaction. See ``JobContext.receive``."""

from __future__ import annotations

from collections import Counter
from typing import Any

from django.db import connections, transaction

from ..conf import get_settings
from ..definitions.steps.values import Owner, encode_limited, is_encrypted, name_problem
from ..exceptions import InvalidPayload
from ..shards import ask_for, on_shard
from ..store.steps import find_recipient, insert_message, resume_jobs
from .transactions import check_transactions
from .waking import wake_queues


def send_message(job_id: int, name: str, value: Any) -> bool:
    """Send a message, and return whether it was accepted.

    Raises:
        InvalidPayload: the name is invalid, or the value can't be stored.
        EnqueueError: the caller's transaction is not on the job's shard.
    """
    text = encode_message(name, value)
    return bool(ask_for(job_id, lambda: write_message(job_id, name, text)))


def encode_message(name: str, value: Any) -> str:
    """Validate a message and return its encoded value, or raise InvalidPayload."""
    if problem := name_problem(name):
        raise InvalidPayload(problem)
    return encode_limited(value, "message")


def write_message(job_id: int, name: str, text: str) -> bool | None:
    """Send an encoded message. Return None if the current shard has no such unfinished job."""
    alias = get_settings().database
    job = find_recipient(connections[alias], job_id)
    if job is None:
        return None
    if get_settings().shards:
        check_transactions([alias], "message")
    if is_encrypted(job.job_name):
        text = Owner(job_id, job.tenant_id).seal(name, text)
    is_accepted = insert_message(connections[alias], job_id, name, text)
    if is_accepted:
        # Not before the commit, or the job could run without seeing the message.
        transaction.on_commit(lambda: _resume(alias, job_id, name), using=alias, robust=True)
    return is_accepted


def _resume(alias: str, job_id: int, name: str) -> None:
    """Resume the job if it waits for the message. If this misses it, maintenance does that."""
    with on_shard(alias):
        wake_queues(connections[alias], Counter(resume_jobs(connections[alias], [(job_id, name)])))
