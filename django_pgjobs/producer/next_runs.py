"""``UNIQUE_NEXT_RUN``: a job is no duplicate of the next run that its handler enqueues.

The two share the key. The next run supersedes nothing, so the job keeps its retries and steps.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from inspect import currentframe
from traceback import walk_stack
from typing import Any

from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.dispatch import Signal

from ..conf import get_settings
from ..definitions.arguments.payloads import encode_payload
from ..definitions.attempts.context import running_job
from ..definitions.definition import JobDefinition
from ..exceptions import InvalidPayload
from ..store.enqueue import NewJob
from ..store.execute import JobId
from ..store.keys import (
    Duplicate,
    find_duplicates,
    give_up_keys,
    index_key,
    lock_duplicates,
    share_keys,
)
from .former_names import aliases_of


def may_be_next_run(job: NewJob, definition: JobDefinition, arguments: Mapping[str, Any]) -> bool:
    """Return whether a handler enqueues its own job for later, or with other arguments."""
    if not job.idempotency_key or job.key_policy or job.dependencies:
        return False
    if (caller := running_job()) is None or caller.name not in definition.names:
        return False
    is_later = job.scheduled_at > datetime.now(UTC) if job.scheduled_at else bool(job.delay)
    defaults = {name: one.default for name, one in definition.signature.parameters.items()}
    return (is_later or _differ(arguments, defaults | caller.arguments)) and not _is_in_receiver()


def is_next_run(connection: BaseDatabaseWrapper, job: NewJob, holder_id: JobId) -> bool:
    """Return whether the holder of a job's key is the caller, and isn't superseded."""
    if (caller := running_job()) is None or caller.id != holder_id:
        return False
    found = _find(connection, job, *aliases_of(job))
    return any(one.id == holder_id and not one.is_superseded for one in found)


def pass_key_after_commit(
    connection: BaseDatabaseWrapper, job: NewJob, old_id: JobId, new_id: JobId
) -> None:
    """Move the key in the unique index to the next run, where ``pgjobs_enqueue()`` looks for it.

    Before the commit, the lock would keep the running job's lease from being renewed.
    """

    def pass_key() -> None:
        with transaction.atomic(using=connection.alias):
            locked = lock_duplicates(connection, [old_id, new_id])
            holders = [one.id for one in _find(connection, job) if one.holds_key]
            if not {new_id, *holders} <= set(locked):
                return
            if old_id in holders:
                give_up_keys(connection, [old_id])
                share_keys(connection, {old_id: replace(job, shared_key=job.idempotency_key)})
            index_key(connection, new_id)

    transaction.on_commit(pass_key, using=connection.alias, robust=True)


def _find(connection: BaseDatabaseWrapper, *jobs: NewJob) -> list[Duplicate]:
    return find_duplicates(connection, jobs, starts_within=timedelta(0), own_id=None)


def _differ(new: Mapping[str, Any], old: Mapping[str, Any]) -> bool:
    """Compare arguments as they are stored, because not every type has a useful ``==``."""
    limit = get_settings().max_stored_payload_bytes
    try:
        first, second = (
            json.loads(encode_payload({name: one.get(name) for name in new}, max_bytes=limit))
            for one in (new, old)
        )
    except InvalidPayload:
        # Middleware has changed them.
        return False
    return bool(first != second)


def _is_in_receiver() -> bool:
    """Return whether a signal led to the call. Every run would send it again, as by ``save()``."""
    modules = (frame.f_globals.get("__name__") for frame, _ in walk_stack(currentframe()))
    return Signal.__module__ in modules
