"""A job that enqueues its own key: as a side effect, which would loop, or as its next run.

With ``UNIQUE_NEXT_RUN``, a job shares its key with the next run that its handler enqueues. That
supersedes nothing, so the job keeps its retries and steps.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from inspect import currentframe, unwrap
from traceback import walk_stack
from types import FrameType
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Manager, Model, QuerySet
from django.dispatch import Signal

from ...conf import get_settings
from ...definitions.arguments.objects import to_data
from ...definitions.arguments.payloads import encode, encode_payload
from ...definitions.attempts.chunks import ChunkedJob
from ...definitions.attempts.context import running_job
from ...definitions.definition import JobDefinition
from ...exceptions import InvalidPayload
from ...store.enqueue import NewJob
from ...store.execute import FenceToken, JobId, WorkerId
from ...store.finish import check_leases
from ...store.keys import find_duplicates, match_keys
from ..handles.enqueued import EnqueuedJob, handle_of
from .former_names import aliases_of

#: The modules that call signal receivers and commit hooks.
_DISPATCHERS: Final = (Signal.__module__, BaseDatabaseWrapper.__module__)

_awaited_in_hook: Final = ContextVar("pgjobs_awaited_in_hook", default=False)


@contextmanager
def noting_async_caller(definition: JobDefinition) -> Iterator[None]:
    """Note whether a hook awaits the enqueue, whose thread can't see the coroutine's stack."""
    is_own = (caller := running_job()) is not None and caller.name in definition.names
    if not (is_own and _is_side_effect(definition)):
        yield
        return
    token = _awaited_in_hook.set(True)
    try:
        yield
    finally:
        _awaited_in_hook.reset(token)


def may_be_next_run(job: NewJob, definition: JobDefinition, arguments: Mapping[str, Any]) -> bool:
    """Return whether a handler enqueues its own job for later, or with other arguments."""
    if not job.idempotency_key or job.key_policy or job.dependencies:
        return False
    if (caller := running_job()) is None or caller.name not in definition.names:
        return False
    is_later = job.scheduled_at > datetime.now(UTC) if job.scheduled_at else bool(job.delay)
    defaults = {name: one.default for name, one in definition.signature.parameters.items()}
    is_other_work = is_later or _differ(arguments, defaults | caller.arguments)
    return is_other_work and not (_awaited_in_hook.get() or _is_side_effect(definition))


def may_repeat_caller(job: NewJob, definition: JobDefinition) -> bool:
    """Return whether a hook enqueues the running job, and its key alone wouldn't prevent that.

    Debounce and replace add a job, and an atomic job has freed its key when its commit hooks run.
    """
    if (caller := running_job()) is None or caller.name not in definition.names:
        return False
    policy = job.key_policy
    if job.batch_id or job.dependencies:
        return False
    if not (policy or definition.atomic) or _defers_itself(definition):
        return False
    # A row that names the time of its next run asks for that run.
    if job.scheduled_at and job.scheduled_at > datetime.now(UTC):
        return False
    if policy and (policy.if_started == "raise" or not policy.may_create):
        return False
    return _awaited_in_hook.get() or _is_side_effect(definition)


def find_own_jobs(
    connection: BaseDatabaseWrapper, jobs: Sequence[NewJob]
) -> dict[int, EnqueuedJob]:
    """Return the running jobs that some of ``jobs`` would repeat, by index."""
    caller = running_job()
    if caller is None or not (at := [i for i, job in enumerate(jobs) if job.may_repeat_caller]):
        return {}
    ids = [one.id for one in (caller.chunk if isinstance(caller, ChunkedJob) else [caller])]
    found = match_keys(connection, [jobs[index] for index in at], ids)
    return {at[n - 1]: handle_of(one, jobs[at[n - 1]], "found") for n, one in found.items()}


def _defers_itself(definition: JobDefinition) -> bool:
    """Return whether a handler may pass its own job to ``on_commit``, which leaves no frame."""
    code = unwrap(definition.function).__code__
    return {"on_commit", code.co_name} <= {*code.co_names, *code.co_freevars}


def is_next_run(connection: BaseDatabaseWrapper, job: NewJob, holder_id: JobId) -> bool:
    """Return whether the holder of a job's key is the caller, and is still wanted."""
    if (caller := running_job()) is None or caller.id != holder_id:
        return False
    key = holder_id, FenceToken(caller._fence_token)
    leases = check_leases(connection, [key], worker_id=WorkerId(caller.worker_id))
    if any(one.cancel_requested for one in leases):
        return False
    found = find_duplicates(
        connection, [job, *aliases_of(job)], starts_within=timedelta(0), own_id=None
    )
    return any(one.id == holder_id and not one.is_superseded for one in found)


def as_next_run(job: NewJob, previous_id: JobId) -> NewJob:
    """Return a job with a link to the run before it, whose cancellation then reaches it."""
    meta = json.loads(job.meta or "{}") | {"previous_run": str(previous_id)}
    return replace(job, meta=encode(meta))


def _differ(new: Mapping[str, Any], old: Mapping[str, Any]) -> bool:
    """Compare arguments as they are stored, because not every type has a useful ``==``."""
    limit = get_settings().max_stored_payload_bytes
    try:
        first, second = (
            json.loads(encode_payload(to_data(one), max_bytes=limit))
            for one in (dict(new), {name: old.get(name) for name in new})
        )
    except InvalidPayload:
        # Middleware has changed them.
        return False
    return bool(first != second)


def _is_side_effect(definition: JobDefinition) -> bool:
    """Return whether the call comes from a hook, as of ``save()``, that every run would trigger.

    The search ends at the handler, or at a function that is defined inside it.
    """
    handler = f"{definition.function.__module__}.{definition.function.__qualname__}."
    for frame, _ in walk_stack(currentframe()):
        module = frame.f_globals.get("__name__")
        if f"{module}.{frame.f_code.co_qualname}.".startswith(handler):
            return False
        if module in _DISPATCHERS or _is_orm_method(frame):
            return True
    return False


def _is_orm_method(frame: FrameType) -> bool:
    """Return whether a frame runs one of Django's methods, or an override of one."""
    return any(
        hasattr(base, frame.f_code.co_name) and isinstance(frame.f_locals.get("self"), base)
        for base in (Model, QuerySet, Manager)
    )
