"""Build a job's row, route it to its shard, and pass it to ``fast_path`` or ``pipeline``.

The fast path inserts one job with one statement. The pipeline handles everything else.

A job's *key* is its ``idempotency_key``. If an unfinished job already has that key, the key is
*taken*, and the enqueue normally returns that existing job instead of inserting one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from datetime import datetime, timedelta
from typing import Any, Final

from django.db import connections, transaction

from ..arguments.dict_order import describe_key_order
from ..arguments.inputs import encode_call
from ..arguments.safe_text import mark_arguments, may_have_safe_text
from ..conf import get_settings
from ..definitions.definition import JobDefinition
from ..definitions.files import offload
from ..definitions.tenancy.keys import key_to_store, meta_with_key
from ..exceptions import PayloadNotStored, StorageUnavailable
from ..handler.persistence import is_in_transaction
from ..handler.reruns import meta_with_requested_start
from ..parsing.tenants import SMALLEST_HASH, HashedTenant
from ..schema.job_columns import DECLARED, carried_fields
from ..schema.job_meta import RESULT_TOKEN
from ..schema.mail_names import EMAIL_JOBS
from ..shards import on_shard
from ..states import EVENT_JOBS
from ..store.enqueue import (
    NewJob,
    find_unfinished,
    key_gate,
)
from ..utils.clock_lead import clock_lead
from ..utils.result_ids import new_token
from .enqueue_requests import EnqueueRequest
from .fast_path import copy_and_wake, fast_enqueue, fits_fast_path, needs_only_copy
from .guards.secrets import check_meta_for_secrets, protect_arguments
from .guards.unapplied import given_options
from .handles.enqueued import EnqueuedJob
from .keys.finding import find_schemaless_holder
from .keys.next_runs import classify_self_enqueue
from .keys.relative_expiry import meta_with_expiry
from .keys.unique import make_unique
from .meta import encode_meta, meta_with_order, meta_with_safe_text, repeats_running_job
from .options import EnqueueOptions, to_stored_time
from .pipeline import report_results, run_pipeline
from .routing import on_common_shard, split_by_callers_shards, split_by_shard
from .tenants import choose_tenant

_NOTHING: Final[Mapping[str, Any]] = {}
#: The fields, such as the queue and the priority, that both ``@job`` and an enqueue can set.
_DECLARED: Final = carried_fields(DECLARED)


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
    # Encode the arguments. A foreign job is the task of another framework, such as Celery.
    is_task = definition.is_foreign or definition.is_django_task
    allows_large = is_task or definition.large_payload or conf.payload_storage is not None
    setting = "MAX_STORED_PAYLOAD_BYTES" if allows_large else "MAX_PAYLOAD_BYTES"
    limit = conf.max_stored_payload_bytes if allows_large else conf.max_payload_bytes
    # The receiver is the handler, or its schema. Its annotations say how to encode each argument.
    payload = encode_call(definition.receiver, arguments, max_bytes=limit, setting=setting)
    tenant = choose_tenant(definition, options.tenant, arguments)
    # Build the row with the defaults, and then apply the options. Positional arguments and
    # assignments take half as long as keyword arguments.
    job = NewJob(
        definition.name,
        conf.default_queue,
        int(tenant),
        0,  # priority
        payload,
        definition.payload_version,
        conf.default_max_attempts,
    )
    _override_defaults(job, definition, options)
    job.scheduled_at = to_stored_time(options.at) if options.at else None
    job.delay = options.delay
    job.expires_in = options.expires if isinstance(options.expires, timedelta) else None
    job.expires_at = (
        to_stored_time(options.expires) if isinstance(options.expires, datetime) else None
    )
    own_key = options.unique_key or options.idempotency_key
    job.idempotency_key = own_key
    job.group_key = options.group or definition.derive_group_key(payload)
    job.meta = encode_meta(
        options,
        {RESULT_TOKEN: new_token(), **meta} if definition.is_django_task else meta,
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
        is_schemaless = find_schemaless_holder(definition, options, job.idempotency_key)
        tenant = 0 if is_schemaless else tenant
        job.tenant_id = int(tenant)
        _prepare_for_taken_key(job, definition, options)
    # Encrypt the arguments and check them for secrets. Do that only now, because the unique key
    # and the group are derived from the plaintext.
    job.payload = protect_arguments(
        payload, definition, tenant_id=job.tenant_id, has_own_key=bool(own_key)
    )
    if job.meta is not None:
        check_meta_for_secrets(job.meta, definition.name)
    # A tenant that is a UUID or a string is stored as a hash, so keep the original in meta.
    if tenant >= SMALLEST_HASH or type(tenant) is HashedTenant:
        job.meta = meta_with_key(job.meta, key_to_store(tenant, definition))
    if conf.payload_storage is not None and not definition.large_payload:
        job.payload = _offload_payload(job.payload, definition)
    has_kwargs = not arguments.keys() <= definition.signature.parameters.keys()
    # Record the order of dict items, which jsonb doesn't keep. Do that after encryption, so that
    # meta reveals nothing about encrypted arguments.
    if (order := describe_key_order(job.payload, has_kwargs=has_kwargs)) is not None:
        job.meta = meta_with_order(job.meta, order)
    if may_have_safe_text(arguments.values()) and _keeps_safe_text(definition):
        job.meta = meta_with_safe_text(job.meta, mark_arguments(arguments, payload, job.payload))
    return job


def _prepare_for_taken_key(
    job: NewJob, definition: JobDefinition, options: EnqueueOptions
) -> None:
    # Keep the options that the caller passed, to warn if the existing job doesn't get them.
    job.given = given_options(options)
    # A running job may enqueue its own key. To tell a wanted next run from an endless loop, record
    # the time that the job is enqueued for, and which code is enqueueing it.
    job.meta = meta_with_requested_start(job.meta, clock_lead.to_python_time(job.scheduled_at))
    job.meta = meta_with_expiry(job.meta, job.expires_in)
    classify_self_enqueue(job, definition, options)


def _keeps_safe_text(definition: JobDefinition) -> bool:
    """Return False for a job that only passes its arguments on, in a format of their own."""
    return not (definition.is_foreign or definition.name in (*EMAIL_JOBS, *EVENT_JOBS))


def _override_defaults(job: NewJob, definition: JobDefinition, options: EnqueueOptions) -> None:
    """Set the queue, priority and similar fields. An enqueue's option overrides ``@job``'s."""
    for name in _DECLARED:
        if (value := getattr(options, name)) is None:
            value = getattr(definition, name)
        if value is not None:
            setattr(job, name, value)


def _offload_payload(payload: str, definition: JobDefinition) -> str:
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
    if not fits_fast_path(job):
        return enqueue_all([job])[0]
    with on_common_shard([job]) if get_settings().shards else nullcontext():
        around_insert = _savepoint_for_group if job.group_key else nullcontext
        with fast_enqueue(job, around_all=around_insert) as inserted:
            if inserted is not None:
                return EnqueuedJob(inserted.id, job.job_name, created=True)
            # The key is taken. Look for the existing job, which becomes request.result.
            request = EnqueueRequest(job)
            _find_job_with_key(request)
        if request.result is None:
            # The existing job has finished since the insert, or can't simply be returned, so let
            # the pipeline decide. The fast path has already counted the job against its quotas.
            run_pipeline([request], are_quotas_checked=True)
        return request.handle


def enqueue_all(jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Insert many jobs, or none of them after an error.

    Raises:
        EnqueueError, django.db.OperationalError: as for :func:`enqueue_one`, or a job outside a
            batch holds the key of a new member.
    """
    # A large list of plain jobs needs nothing but PostgreSQL's COPY.
    if needs_only_copy(jobs):
        return copy_and_wake(jobs)
    requests = [EnqueueRequest(job) for job in jobs]
    if get_settings().shards:
        _write_to_shards(split_by_shard(requests))
    else:
        run_pipeline(requests)
    return [request.handle for request in requests]


def enqueue_on_callers_shards(jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Insert jobs that any shard can run, on the shards where the caller has a transaction."""
    requests = [EnqueueRequest(job) for job in jobs]
    _write_to_shards(split_by_callers_shards(requests))
    return [request.handle for request in requests]


def _write_to_shards(by_shard: dict[str, list[EnqueueRequest]]) -> None:
    # No shard commits until the jobs of all shards are inserted.
    with ExitStack() as transactions:
        for alias, requests in by_shard.items():
            transactions.enter_context(transaction.atomic(using=alias))
            with on_shard(alias):
                run_pipeline(requests)


def _savepoint_for_group() -> AbstractContextManager[None]:
    """Return a savepoint for a job in a group, if the caller has a transaction open.

    If the enqueue fails, that transaction then stays usable, as it does after a bulk insert.
    """
    alias = get_settings().database
    if is_in_transaction(connections[alias]):
        return transaction.atomic(using=alias)
    return nullcontext()


def _find_job_with_key(request: EnqueueRequest) -> None:
    """Set ``request.result`` to the existing job with the same key, if that is a simple case."""
    job = request.job
    connection = connections[get_settings().database]
    # With unless_gate, this finds nothing if a job stores the key outside the unique index, which
    # lets several jobs have it. It also skips a job that a workflow has enqueued, which must first
    # be protected from being cancelled with that workflow.
    existing_jobs = find_unfinished(connection, [job], unless_gate=key_gate(job))
    # may_be_outgoing: the job may end without doing its work, as when it is being cancelled.
    if existing_jobs and not existing_jobs[0].may_be_outgoing:
        request.result = EnqueuedJob(existing_jobs[0].id, job.job_name, created=False)
        report_results(connection, [request])
