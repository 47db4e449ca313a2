"""Read what a handle (``EnqueuedJob``) shows of its job, for one job or for many.

A job's *details* are its progress, result and error. The database role of a web process may not be
allowed to read them, and then gets a state without them.

A result is decoded in two stages. Plain JSON data is decoded when the job is read. Any other
result stays in its stored form until the caller asks for it, and ``decode_result`` is called. That
way, reading the status needs no encryption key and runs no validator.

Models are imported late, because they aren't loaded yet when this module is imported.
"""

from __future__ import annotations

from asyncio import get_running_loop
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from django.db import connections
from django.db.models import QuerySet
from django.db.models.fields.json import KT

from ...adapters.pickles import unpickled_with_defaults
from ...arguments.dict_order import restore_order
from ...arguments.payloads import not_stored_reason
from ...conf import get_settings
from ...exceptions import ResultNotStored
from ...handler.encryption import DECRYPTION_ERRORS, RESULT
from ...handler.progress import JobProgress, decode_progress
from ...handler.results import (
    raise_if_not_stored,
    rebuild_decrypted_result,
    rebuild_result_or_misfit,
)
from ...handler.typed_results import is_typed
from ...schema.job_meta import RESULT_ORDER, TENANT_KEY
from ...shards import ask_for_many
from ...states import FINAL, JobStatus
from ...store.connections.failures import noting_failure
from ..guards.privileges import may_read_details, tables_with_readable_meta
from ..web_requests import note_unfinished
from .polling import read_job

#: The most ids in one statement.
_BATCH_SIZE: Final = 1000


@unpickled_with_defaults
@dataclass(frozen=True, slots=True)
class JobState:
    """A snapshot of a job. Without ``has_details``, it lacks the progress, result and error."""

    name: str
    tenant_id: int
    status: JobStatus
    database: str
    has_details: bool = False
    progress: JobProgress | None = None
    result: Any = None
    error: str | None = None
    #: A result that isn't decoded yet, in its stored form. ``decode_result`` turns it into
    #: ``result``. The name can't change, because pickled handles have it.
    unreadable: Any = None
    tenant_key: str | None = None


def read_state(job_id: int, *, needs_details: bool = False) -> JobState:
    """Return the state of a job on any shard, or raise JobNotFound.

    With ``needs_details``, read the details even if this role isn't known to be allowed to.
    """
    return read_job(job_id, lambda: _find_state(job_id, needs_details=needs_details))


def read_states(job_ids: Iterable[int]) -> dict[int, JobState]:
    """Return the states of the jobs that exist, by id."""
    # Neighboring ids tend to share a partition of the history.
    ids = sorted(set(job_ids))
    states: dict[int, JobState] = {}
    for start in range(0, len(ids), _BATCH_SIZE):
        some_ids = ids[start : start + _BATCH_SIZE]
        # This calls _find_states() on the shards that may have the jobs.
        states |= ask_for_many(some_ids, _find_states)
    return states


def _find_state(job_id: int, *, needs_details: bool) -> JobState | None:
    """Return the state of a job on the current shard, or None if it isn't there."""
    from ...models.jobs import find_errors, find_job_in  # noqa: PLC0415

    connection = connections[get_settings().database]
    has_details = needs_details or may_read_details(connection)
    with noting_failure(connection):
        if (job := find_job_in(_job_querysets(has_details=has_details), job_id)) is None:
            return None
        error = find_errors(job).get(job.id) if has_details else None
    return _build_state(job, error, has_details=has_details)


def _find_states(ids: list[int]) -> dict[int, JobState]:
    """Return the states of those jobs that are on the current shard, by id."""
    from ...models.bulk_lookups import find_jobs_in  # noqa: PLC0415
    from ...models.jobs import find_errors  # noqa: PLC0415

    connection = connections[get_settings().database]
    has_details = may_read_details(connection)
    with noting_failure(connection):
        jobs = find_jobs_in(_job_querysets(has_details=has_details), ids)
        errors = find_errors(*jobs) if has_details else {}
    return {job.id: _build_state(job, errors.get(job.id), has_details=has_details) for job in jobs}


def _job_querysets(*, has_details: bool) -> dict[Any, QuerySet[Any]]:
    """Return a queryset of the unfinished jobs and one of the finished jobs, by model."""
    from ...models.jobs import ActiveJob, CompletedJob  # noqa: PLC0415

    # Select no other columns, so that a web process needs no access to the arguments.
    detail_fields_by_model: dict[Any, tuple[str, ...]] = {
        ActiveJob: ("progress", "claims", "generation", "created_at"),
        CompletedJob: ("result", "error_message", "error_class"),
    }
    tables_with_meta = tables_with_readable_meta(connections[get_settings().database])
    querysets = {}
    for model, detail_fields in detail_fields_by_model.items():
        field_names = ["job_name", "tenant_id", "status"]
        if has_details:
            field_names.extend(detail_fields)
        queryset = model.objects.only(*field_names)
        if model._meta.db_table in tables_with_meta:
            # A tenant that is a UUID or a string is stored as a hash. Its key is in the meta.
            queryset = queryset.annotate(tenant_key=KT(f"meta__{TENANT_KEY}"))
            if has_details and model is CompletedJob:
                queryset = queryset.annotate(result_order=KT(f"meta__{RESULT_ORDER}"))
        querysets[model] = queryset
    return querysets


def _build_state(job: Any, error: str | None, *, has_details: bool) -> JobState:
    """Return the state of an ``ActiveJob`` or a ``CompletedJob`` from ``_job_querysets``."""
    state = JobState(
        job.job_name,
        job.tenant_id,
        JobStatus(job.status),
        get_settings().database,
        tenant_key=getattr(job, "tenant_key", None),
    )
    if state.status not in FINAL:
        note_unfinished(job.id)
    if not has_details:
        return state
    # Only a CompletedJob has a result, and only an ActiveJob has progress.
    stored = restore_order(getattr(job, "result", None), getattr(job, "result_order", None))
    progress = decode_progress(getattr(job, "progress", None))
    state = replace(state, has_details=True, progress=progress, error=error)
    # Decode the result now, unless that fails or it is typed, which means that it has objects to
    # rebuild, such as dataclasses. In both cases, leave it to decode_result().
    with suppress(ResultNotStored, *DECRYPTION_ERRORS):
        raise_if_not_stored(job.id, not_stored_reason(stored))
        decrypted = RESULT.decrypt(job.id, stored)
        if not is_typed(decrypted):
            return replace(state, result=rebuild_decrypted_result(job.id, decrypted, job.job_name))
    return replace(state, unreadable=stored)


def decode_result(job_id: int, state: JobState) -> JobState:
    """Return a state whose result is decoded, or raise the error that prevents that."""
    stored = state.unreadable
    if not stored:
        return state
    # Raise ResultNotStored if the row has only a note of why there is no result.
    raise_if_not_stored(job_id, not_stored_reason(stored))
    # A "misfit" stands for a result that no longer fits its type. The handle checks for it.
    rebuild = partial(rebuild_result_or_misfit, job_id, stored, state.name)
    result = _outside_event_loop(rebuild)
    return replace(state, result=result, unreadable=None)


def try_decode_result(job_id: int, state: JobState) -> JobState:
    """Like ``decode_result``, but leave an error for when the result is read."""
    with suppress(ResultNotStored, *DECRYPTION_ERRORS):
        return decode_result(job_id, state)
    return state


def _outside_event_loop(load: Callable[[], Any]) -> Any:
    """Call ``load`` in a thread if this one runs an event loop, so that validators can query.

    That happens when async code has got its handle from a sync function.
    """
    if not _has_event_loop():
        return load()
    with ThreadPoolExecutor(1) as thread:
        loaded = thread.submit(copy_context().run, load)
        thread.submit(connections.close_all)
    return loaded.result()


def _has_event_loop() -> bool:
    try:
        get_running_loop()
    except RuntimeError:
        return False
    return True
