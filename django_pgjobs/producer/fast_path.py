"""The fast path: one job in one statement, without the pipeline's transaction.

The *pipeline* is the general way to enqueue (pipeline.py). Most single enqueues take the fast path
instead. All Celery tasks take it, and so do Django's tasks without ``unique_by``, because their
backends set none of the options that ``fits_fast_path`` rules out.

A large bulk insert also skips the pipeline if its only stage would be the COPY. The pipeline
creates an object for each job, which would add to the CPU time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from time import monotonic

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ..conf import get_settings
from ..store.enqueue import (
    InsertedJob,
    NewJob,
    enqueue_job,
    enqueue_job_and_wake,
    enqueue_plain_job,
)
from ..store.gates.admission import assign_positions
from .guards.mistakes import hint_if_no_worker
from .guards.privileges import has_insert_functions
from .guards.quotas import check_quotas, may_have_quotas
from .handles.enqueued import EnqueuedJob
from .inserting import copy_rows, should_use_copy
from .keys.former_names import copies_under_former_names
from .waking import note_woken, should_wake_for, wake_workers_for
from .web_requests import note_enqueue

#: Returns a context manager, such as a savepoint, that the caller wants around a step.
_ContextFactory = Callable[[], AbstractContextManager[None]]


def fits_fast_path(job: NewJob) -> bool:
    """Return whether one statement can write a job, leaving its key to the unique index."""
    # The pipeline is needed for a batch or dependencies, for unique_for, debounce and replace, for
    # a running job that may be enqueueing its own key, and for a key of a renamed job.
    if job.is_linked or job.key_policy or job.may_be_next_run or job.may_repeat_caller:
        return False
    return not copies_under_former_names(job)


@contextmanager
def fast_enqueue(
    job: NewJob,
    *,
    around_all: _ContextFactory = nullcontext,
    around_queries: _ContextFactory = nullcontext,
) -> Iterator[InsertedJob | None]:
    """Check a job's quotas and insert it on the current shard. Yield None if its key is taken.

    Args:
        job: a job that fits the fast path.
        around_all: entered once, around the insert and the body of the ``with`` statement.
            Django's task backend passes an atomic block, so that its signal's receivers commit
            with the job. The quota check comes before it, because an error in an atomic block
            without a savepoint would break the caller's transaction.
        around_queries: entered around the quota check, and again around the insert. Celery's
            transport passes one that selects its connection, and sets the tenant for row-level
            security.
    """
    if may_have_quotas(around_queries):
        with around_queries():
            check_quotas([job])
    with around_all():
        yield insert_one(job, around_queries)


def insert_one(job: NewJob, around_queries: _ContextFactory = nullcontext) -> InsertedJob | None:
    """Insert one job, and notify a worker if needed. Return None if its key is taken.

    That takes one statement. The queries run inside ``around_queries``, and the project's span
    processors outside it.
    """
    hint_if_no_worker()
    if get_settings().tracing is None:
        with around_queries():
            inserted = _insert_and_wake(job)
    else:
        inserted = _insert_traced(job, around_queries)
    if inserted is not None:
        note_enqueue([inserted.id])
    return inserted


def _insert_traced(job: NewJob, around_queries: _ContextFactory) -> InsertedJob | None:
    # OpenTelemetry is an optional dependency.
    from ..tracing import sending  # noqa: PLC0415

    with sending([job]) as (span, (traced,)), around_queries():
        inserted = _insert_and_wake(traced)
        if inserted is not None:
            span.set_attribute("messaging.message.id", str(inserted.id))
        return inserted


def _insert_and_wake(job: NewJob) -> InsertedJob | None:
    connection = connections[get_settings().database]
    if not has_insert_functions(connection):
        return _insert_without_functions(connection, job)
    asked_at = monotonic()
    should_wake = should_wake_for(connection, job)
    # A plain job has no priority, start time, expiry, key or group, and gets a shorter statement.
    if job.is_plain and not should_wake:
        return enqueue_plain_job(connection, job)
    # count is the number of idle workers to wake: one or none.
    inserted, notified = enqueue_job_and_wake(connection, job, count=int(should_wake))
    # This is the number of workers, or None if the statement didn't look for idle ones.
    if notified is not None:
        note_woken(connection, job.queue, notified=notified, asked_at=asked_at)
    return inserted


def _insert_without_functions(connection: BaseDatabaseWrapper, job: NewJob) -> InsertedJob | None:
    """Use separate statements, as in a project's data migration that runs before ours."""
    with transaction.atomic(using=connection.alias):
        if inserted := enqueue_job(connection, job):
            assign_positions(connection, [inserted.id])
            wake_workers_for(connection, [job])
        return inserted


def needs_only_copy(jobs: Sequence[NewJob]) -> bool:
    """Return whether the pipeline would have nothing to do for these jobs but to copy them."""
    conf = get_settings()
    if conf.shards or conf.tracing is not None:
        return False
    if not should_use_copy(jobs) or any(job.is_linked or job.group_key for job in jobs):
        return False
    return not may_have_quotas()


def copy_and_wake(jobs: Sequence[NewJob]) -> list[EnqueuedJob]:
    """Insert jobs for which ``needs_only_copy`` holds, or none of them after an error."""
    hint_if_no_worker()
    connection = connections[get_settings().database]
    with transaction.atomic(using=connection.alias):
        handles = copy_rows(connection, jobs)
        wake_workers_for(connection, jobs)
        note_enqueue(handle.id for handle in handles)
        return handles
