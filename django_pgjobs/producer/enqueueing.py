"""Enqueue one job or many in the caller's transaction."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import timedelta
from time import monotonic
from typing import Any, Final

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings
from ..definitions.arguments.dict_order import order_of
from ..definitions.arguments.files import offload
from ..definitions.arguments.inputs import encode_call
from ..definitions.attempts.persistence import is_in_transaction
from ..definitions.definition import JobDefinition
from ..exceptions import PayloadNotStored, StorageUnavailable
from ..schema.job_columns import DECLARED, fields_of
from ..store.enqueue import (
    InsertedJob,
    NewJob,
    enqueue_job,
    enqueue_job_and_wake,
    enqueue_plain_job,
    find_unfinished,
    key_gate,
)
from ..store.execute import JobId
from ..store.gates.admission import assign_positions
from .gates.links import check_members
from .guards.mistakes import hint_if_no_worker, warn_if_absorbed
from .guards.privileges import has_insert_functions
from .guards.quotas import check_quotas
from .guards.secrets import safeguard, safeguard_meta
from .guards.unapplied import given_options, warn_if_dropped
from .handles.enqueued import EnqueuedJob
from .inserting import insert_jobs
from .keys.key_order import in_key_order
from .keys.next_runs import note_origin, resolve_own_keys
from .keys.unique import enqueue_unique, is_correction, make_unique
from .meta import encode_meta, meta_with_order, repeats_running_job
from .options import EnqueueOptions, aware
from .routing import on_common_shard, write_by_shard
from .tenants import default_tenant
from .waking import note_woken, should_wake_for, wake_for
from .web_requests import note_enqueue

_NOTHING: Final[Mapping[str, Any]] = {}
_DECLARED: Final = fields_of(DECLARED)

_Scope = Callable[[], AbstractContextManager[None]]


def new_job(
    definition: JobDefinition,
    options: EnqueueOptions,
    arguments: dict[str, Any],
    meta: Mapping[str, Any] = _NOTHING,
) -> NewJob:
    """Return a job's validated and encoded row. ``meta`` holds the package's own entries.

    Raises:
        InvalidOption: the project's meta can't be stored, or the job can't replace another.
        InvalidPayload: an argument can't be stored, or looks like a secret.
        PayloadTooLarge: the arguments exceed the size limit.
        PayloadNotStored: the storage for large arguments failed.
    """
    conf = get_settings()
    is_big = conf.payload_storage is not None or definition.is_foreign or definition.large_payload
    setting = "MAX_STORED_PAYLOAD_BYTES" if is_big else "MAX_PAYLOAD_BYTES"
    limit = conf.max_stored_payload_bytes if is_big else conf.max_payload_bytes
    payload = encode_call(definition.receiver, arguments, max_bytes=limit, setting=setting)
    tenant = default_tenant() if options.tenant is None else options.tenant
    # Positional arguments and assignments take half as long as keyword arguments.
    job = NewJob(
        definition.name,
        conf.default_queue,
        tenant,
        0,
        payload,
        definition.payload_version,
        conf.default_max_attempts,
    )
    _override_defaults(job, definition, options)
    job.scheduled_at = aware(options.at) if options.at else None
    job.delay = options.delay
    if isinstance(options.expires, timedelta):
        job.expires_in = options.expires
    elif options.expires is not None:
        job.expires_at = aware(options.expires)
    job.idempotency_key = options.idempotency_key
    job.group_key = options.group or definition.group_of(payload)
    job.meta = encode_meta(
        options,
        meta,
        conf,
        is_foreign=definition.is_foreign,
        is_unique=definition.unique_by is not None,
        is_next_run=repeats_running_job(definition, arguments),
    )
    job.batch_id = options.batch
    job.dependencies = options.dependencies
    if definition.unique_by is not None or options.replace:
        make_unique(job, definition, options)
    if job.idempotency_key:
        job.given = given_options(options)
        note_origin(job, definition, options)
    # Encrypt last, because keys are derived from the plaintext.
    job.payload = safeguard(payload, definition, tenant_id=job.tenant_id)
    if job.meta is not None:
        safeguard_meta(job.meta, definition.name)
    if conf.payload_storage is not None and not definition.large_payload:
        job.payload = _offloaded(job.payload, definition)
    has_kwargs = not arguments.keys() <= definition.signature.parameters.keys()
    # Of the stored payload, so that meta reveals nothing about an encrypted argument.
    if (order := order_of(job.payload, has_kwargs=has_kwargs)) is not None:
        job.meta = meta_with_order(job.meta, order)
    return job


def _override_defaults(job: NewJob, definition: JobDefinition, options: EnqueueOptions) -> None:
    for name in _DECLARED:
        if (value := getattr(options, name)) is None:
            value = getattr(definition, name)
        if value is not None:
            setattr(job, name, value)


def _offloaded(payload: str, definition: JobDefinition) -> str:
    try:
        return offload(payload, definition)
    except StorageUnavailable as error:
        raise PayloadNotStored(f"{definition.name} was not enqueued. {error}") from error


def enqueue_one(job: NewJob) -> EnqueuedJob:
    """Insert one job in the caller's transaction.

    A key that is taken never aborts that transaction. The call waits for the transaction that
    holds the key, and returns the existing job.

    Raises:
        EnqueueError: the job that holds the key was never found.
        django.db.OperationalError: a serialization failure. At REPEATABLE READ a key may be
            taken by a job that the transaction cannot see.
    """
    if job.is_linked or job.key_policy or job.may_be_next_run or job.may_repeat_caller:
        # These need several statements in one transaction.
        return enqueue_all([job])[0]
    if not get_settings().shards:
        return _insert_or_find(job)
    with on_common_shard([job]):
        return _insert_or_find(job)


def _insert_or_find(job: NewJob) -> EnqueuedJob:
    if get_settings().quotas:
        check_quotas([job])
    with _savepoint_if_grouped(job):
        if (inserted := insert_one(job)) is not None:
            return EnqueuedJob(inserted.id, job.job_name, created=True)
        connection = connections[get_settings().database]
        if holders := find_unfinished(connection, [job], unless_gate=key_gate(job)):
            warn_if_absorbed([(job, holders[0].id)])
            found = EnqueuedJob(holders[0].id, job.job_name, created=False)
            warn_if_dropped(connection, [(job, found)])
            note_enqueue([found.id])
            return found
    # The holder finished between the two statements, or the key is shared.
    return _enqueue_traced([job])[0]


def _savepoint_if_grouped(job: NewJob) -> AbstractContextManager[None]:
    """Keep the caller's transaction usable after a grouped enqueue fails, as after a bulk one."""
    if job.group_key and is_in_transaction(connections[alias := get_settings().database]):
        return transaction.atomic(using=alias)
    return nullcontext()


def insert_one(job: NewJob, scope: _Scope = nullcontext) -> InsertedJob | None:
    """Insert one job and notify a worker, in one statement. Return None if its key is taken.

    The queries run inside ``scope``, and the project's span processors outside it.
    """
    hint_if_no_worker()
    if get_settings().tracing is None:
        with scope():
            inserted = _insert_one(job)
    else:
        inserted = _insert_traced(job, scope)
    if inserted is not None:
        note_enqueue([inserted.id])
    return inserted


def _insert_traced(job: NewJob, scope: _Scope) -> InsertedJob | None:
    with _sending([job]) as (span, (traced,)), scope():
        inserted = _insert_one(traced)
        if inserted is not None:
            span.set_attribute("messaging.message.id", str(inserted.id))
        return inserted


def _insert_one(job: NewJob) -> InsertedJob | None:
    connection = connections[get_settings().database]
    if not has_insert_functions(connection):
        return _insert_without_functions(connection, job)
    asked_at, count = monotonic(), int(should_wake_for(connection, job))
    if job.is_plain and not count:
        return enqueue_plain_job(connection, job)
    inserted, notified = enqueue_job_and_wake(connection, job, count=count)
    if notified is not None:
        note_woken(connection, job.queue, notified=notified, asked_at=asked_at)
    return inserted


def _insert_without_functions(connection: BaseDatabaseWrapper, job: NewJob) -> InsertedJob | None:
    """Use separate statements, as in a project's data migration that runs before ours."""
    with transaction.atomic(using=connection.alias):
        if inserted := enqueue_job(connection, job):
            assign_positions(connection, [inserted.id])
            wake_for(connection, [job])
        return inserted


def enqueue_all(jobs: Iterable[NewJob]) -> list[EnqueuedJob]:
    """Insert many jobs, or none of them after an error.

    Raises:
        EnqueueError, django.db.OperationalError: as for :func:`enqueue_one`, or a job outside a
            batch holds the key of a new member.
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


def enqueue_or_find(
    prepared: list[NewJob], reservations: Sequence[NewJob] = ()
) -> list[EnqueuedJob]:
    """Like ``enqueue_all``, but return a key's holder even if it is in another batch.

    The handles of ``reservations`` follow those of the jobs.
    """
    hint_if_no_worker()
    connection = connections[get_settings().database]
    to_write, absorbed = resolve_own_keys(connection, prepared)
    handles = _enqueue_within_quotas(connection, to_write, reservations)
    for index, handle in absorbed.items():
        handles.insert(index, handle)
    return handles


def _enqueue_within_quotas(
    connection: BaseDatabaseWrapper, prepared: list[NewJob], reservations: Sequence[NewJob]
) -> list[EnqueuedJob]:
    if not prepared:
        return enqueue_unique(connection, reservations)
    if get_settings().quotas and not any(map(is_correction, prepared)):
        check_quotas(prepared)
    return _enqueue_traced(prepared, reservations)


def _enqueue_traced(
    prepared: list[NewJob], reservations: Sequence[NewJob] = ()
) -> list[EnqueuedJob]:
    if get_settings().tracing is None:
        return _enqueue_all(prepared, reservations)
    with _sending(prepared) as (span, traced):
        enqueued = _enqueue_all(traced, reservations)
        if len(prepared) == 1:
            span.set_attribute("messaging.message.id", str(enqueued[0].id))
        return enqueued


def _sending(jobs: Sequence[NewJob]) -> AbstractContextManager[tuple[Any, list[NewJob]]]:
    # OpenTelemetry is an optional dependency.
    from ..definitions.attempts.tracing import sending  # noqa: PLC0415

    return sending(jobs)


def _enqueue_all(prepared: list[NewJob], reservations: Sequence[NewJob]) -> list[EnqueuedJob]:
    alias = get_settings().database
    # A new batch has its own block, which any error rolls back.
    with transaction.atomic(using=alias, savepoint=prepared[0].new_batch_id is None):
        if reservations or any(job.key_policy or job.shared_key for job in prepared):
            handles = enqueue_unique(connections[alias], [*prepared, *reservations])
        else:
            handles = in_key_order(connections[alias], prepared, insert_jobs)
        enqueued = handles[: len(prepared)]
        if get_settings().quotas and any(map(is_correction, prepared)):
            # Checked afterward, because a full queue must not reject a replace that adds no job.
            pairs = zip(prepared, enqueued, strict=True)
            check_quotas([job for job, one in pairs if one.created or not is_correction(job)])
        # Last, because jobs with keys aren't always inserted in the caller's order.
        if any(job.group_key or job.is_debounced for job in prepared):
            assign_positions(connections[alias], _in_group_order(prepared, enqueued))
        warn_if_absorbed(zip(prepared, (one.id for one in enqueued), strict=True))
        warn_if_dropped(connections[alias], zip(prepared, enqueued, strict=True))
        note_enqueue((handle.id for handle in handles), (job.batch_id for job in prepared))
        return handles


def _in_group_order(jobs: Sequence[NewJob], enqueued: Sequence[EnqueuedJob]) -> list[JobId]:
    """Return the jobs that go to the end of their groups: new ones and debounced ones."""
    pairs = zip(jobs, enqueued, strict=True)
    ids = [one.id for job, one in pairs if one.created or job.is_debounced]
    return list(reversed(dict.fromkeys(reversed(ids))))
