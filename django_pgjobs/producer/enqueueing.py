"""Enqueue one job or many in the caller's transaction."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import timedelta
from time import monotonic
from typing import Any, Final

from django.db import connections, transaction

from ..conf import get_settings
from ..definitions.arguments.files import offload
from ..definitions.arguments.payloads import encode_payload
from ..definitions.definition import JobDefinition
from ..exceptions import PayloadNotStored, StorageUnavailable
from ..store.enqueue import (
    InsertedJob,
    NewJob,
    enqueue_job,
    enqueue_job_and_wake,
    enqueue_plain_job,
    find_unfinished,
)
from ..store.execute import JobId
from ..store.gates.admission import assign_positions
from .enqueued import EnqueuedJob
from .inserting import insert_jobs
from .key_order import holder_not_found, in_key_order
from .links import check_members
from .meta import encode_meta
from .options import EnqueueOptions, aware, current_tenant
from .quotas import check_quotas
from .routing import on_common_shard, write_by_shard
from .safeguards import safeguard, safeguard_meta
from .unique import enqueue_unique, make_unique
from .waking import note_woken, should_wake_for

_NOTHING: Final[Mapping[str, Any]] = {}

#: How often to look again when a key's holder has just finished.
_TRIES: Final = 10


def new_job(
    definition: JobDefinition,
    options: EnqueueOptions,
    arguments: dict[str, Any],
    meta: Mapping[str, Any] = _NOTHING,
) -> NewJob:
    """Return the row of a job, validated and encoded.

    Args:
        definition: of the job.
        options: of this enqueue.
        arguments: of the handler, by name.
        meta: what django-pgjobs itself has to know when the job runs.

    Raises:
        InvalidOption: the project's own data cannot be stored, or the job cannot replace another.
        InvalidPayload: an argument cannot be stored, or looks like a secret.
        PayloadTooLarge: they take too much room.
        PayloadNotStored: the storage of large arguments has failed.
    """
    conf = get_settings()
    if conf.payload_storage is None:
        payload = encode_payload(arguments, max_bytes=conf.max_payload_bytes)
    else:
        payload = encode_payload(
            arguments, max_bytes=conf.max_stored_payload_bytes, setting="MAX_STORED_PAYLOAD_BYTES"
        )
    tenant = current_tenant(conf.current_tenant) if options.tenant is None else options.tenant
    # By position and by assignment, which takes half the time that keyword arguments do.
    job = NewJob(
        definition.name,
        options.queue or definition.queue or conf.default_queue,
        tenant,
        definition.priority if options.priority is None else options.priority,
        payload,
        definition.payload_version,
        options.max_attempts or definition.max_attempts or conf.default_max_attempts,
    )
    job.scheduled_at = aware(options.at) if options.at else None
    job.delay = options.delay
    if isinstance(options.expires, timedelta):
        job.expires_in = options.expires
    elif options.expires is not None:
        job.expires_at = aware(options.expires)
    job.idempotency_key = options.idempotency_key
    job.group_key = options.group or definition.group_of(payload)
    job.meta = encode_meta(options, meta, conf)
    job.batch_id = options.batch
    job.dependencies = options.dependencies
    if definition.unique_by is not None or options.replace:
        make_unique(job, definition, options)
    # Its keys are made of what is readable.
    job.payload = safeguard(payload, definition, tenant_id=job.tenant_id)
    if job.meta is not None:
        safeguard_meta(job.meta, definition.name)
    if conf.payload_storage is not None:
        try:
            job.payload = offload(job.payload, definition)
        except StorageUnavailable as error:
            raise PayloadNotStored(f"{definition.name} was not enqueued. {error}") from error
    return job


def enqueue_one(job: NewJob) -> EnqueuedJob:
    """Write one job in the transaction that is open on the tables' database.

    Never aborts that transaction because of a taken key: it waits for the transaction
    that holds it and returns the job found then.

    Raises:
        EnqueueError: the job that holds the key was never found.
        django.db.OperationalError: a serialization failure. At REPEATABLE READ a key may be
            taken by a job that the transaction cannot see.
    """
    if job.is_linked or job.key_policy:
        # That needs more statements, in the same transaction.
        return enqueue_all([job])[0]
    if not get_settings().shards:
        return _insert_or_find(job)
    with on_common_shard([job]):
        return _insert_or_find(job)


def _insert_or_find(job: NewJob) -> EnqueuedJob:
    if get_settings().quotas:
        check_quotas([job])
    for _ in range(_TRIES):
        inserted = insert_one(job)
        if inserted is not None:
            return EnqueuedJob(inserted.id, job.job_name, created=True)
        holders = find_unfinished(connections[get_settings().database], [job])
        if holders:
            return EnqueuedJob(holders[0].id, job.job_name, created=False)
        # The holder finished between the two statements: the key is free.
    raise holder_not_found(job)


def insert_one(job: NewJob) -> InsertedJob | None:
    """Write one job and notify a worker if need be, in one statement; None if its key is taken."""
    if get_settings().tracing is None:
        return _insert_one(job)
    with _sending([job]) as (span, (traced,)):
        inserted = _insert_one(traced)
        if inserted is not None:
            span.set_attribute("messaging.message.id", str(inserted.id))
        return inserted


def _insert_one(job: NewJob) -> InsertedJob | None:
    connection = connections[get_settings().database]
    if not should_wake_for(connection, job):
        write = enqueue_plain_job if job.is_plain else enqueue_job
        return write(connection, job)
    asked_at = monotonic()
    written = enqueue_job_and_wake(connection, job)
    if written is None:
        return None
    inserted, notified = written
    note_woken(connection, job.queue, notified=notified, asked_at=asked_at)
    return inserted


def enqueue_all(jobs: Iterable[NewJob]) -> list[EnqueuedJob]:
    """Write many jobs: all of them or, after an error, none.

    Raises:
        EnqueueError, django.db.OperationalError: as for :func:`enqueue_one`; and an unfinished job
            outside of the batch holds the key of one that was to be in it.
    """
    return write_by_shard(list(jobs), _enqueue_members)


def _enqueue_members(prepared: list[NewJob]) -> list[EnqueuedJob]:
    if all(job.batch_id is None for job in prepared):
        return enqueue_or_find(prepared)
    alias = get_settings().database
    with transaction.atomic(using=alias):
        enqueued = enqueue_or_find(prepared)
        found = zip(enqueued, prepared, strict=True)
        check_members(connections[alias], [(one.id, job) for one, job in found if not one.created])
        return enqueued


def enqueue_or_find(prepared: list[NewJob]) -> list[EnqueuedJob]:
    """Write many jobs as ``enqueue_all``, but return the holder of a key whatever its batch."""
    if not prepared:
        return []
    if get_settings().quotas and not any(map(_is_correction, prepared)):
        check_quotas(prepared)
    if get_settings().tracing is None:
        return _enqueue_all(prepared)
    with _sending(prepared) as (span, traced):
        enqueued = _enqueue_all(traced)
        if len(enqueued) == 1:
            span.set_attribute("messaging.message.id", str(enqueued[0].id))
        return enqueued


def _sending(jobs: Sequence[NewJob]) -> AbstractContextManager[tuple[Any, list[NewJob]]]:
    # Needs an extra, which only those have who trace.
    from ..definitions.attempts.tracing import sending  # noqa: PLC0415

    return sending(jobs)


def _enqueue_all(prepared: list[NewJob]) -> list[EnqueuedJob]:
    alias = get_settings().database
    with transaction.atomic(using=alias):
        if any(job.key_policy for job in prepared):
            enqueued = enqueue_unique(connections[alias], prepared)
        else:
            enqueued = in_key_order(connections[alias], prepared, insert_jobs)
        if get_settings().quotas and any(map(_is_correction, prepared)):
            # Afterwards, because a full queue must not refuse a correction that adds no job.
            pairs = zip(prepared, enqueued, strict=True)
            check_quotas([job for job, one in pairs if one.created or not _is_correction(job)])
        # At the end: jobs with keys are not always written in the order in which they were given.
        if any(job.group_key or job.is_debounced for job in prepared):
            assign_positions(connections[alias], _in_group_order(prepared, enqueued))
        return enqueued


def _is_correction(job: NewJob) -> bool:
    return job.key_policy is not None and job.key_policy.replaces and not job.is_debounced


def _in_group_order(jobs: Sequence[NewJob], enqueued: Sequence[EnqueuedJob]) -> list[JobId]:
    """Return the jobs that go to the end of their groups. Each debounce sends its job there."""
    pairs = zip(jobs, enqueued, strict=True)
    ids = [one.id for job, one in pairs if one.created or job.is_debounced]
    return list(reversed(dict.fromkeys(reversed(ids))))
