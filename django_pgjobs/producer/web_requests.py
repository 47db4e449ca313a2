"""Note which jobs a web request has enqueued, and which it has found unfinished.

A page that shows a job that it has enqueued must not be reloaded automatically, which would
enqueue it again. A page whose job has finished while it was being built is already out of date.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final
from weakref import WeakValueDictionary

from django.core.signals import request_finished, request_started
from django.dispatch import receiver

#: A request that has enqueued this many jobs counts as having enqueued any job.
_MAX_JOBS: Final = 100_000


@dataclass
class RequestRecord:
    """What a request has enqueued, including the existing jobs that duplicates returned.

    Attributes:
        environ_or_scope: from WSGI or ASGI. It is kept so that no other object gets its ``id()``.
        batch_ids: the batches to which it has added jobs.
        unfinished_ids: the jobs and batches that it has read as unfinished.
        shows_own_job: a template tag has rendered one of these jobs or batches.
    """

    environ_or_scope: object = field(default=None, repr=False)
    job_ids: set[int] = field(default_factory=set)
    batch_ids: set[int | None] = field(default_factory=set)
    unfinished_ids: set[int] = field(default_factory=set)
    shows_own_job: bool = False

    def has_enqueued(self, shown_id: int, *, is_batch: bool) -> bool:
        """Return whether the request has enqueued this job or batch."""
        ids = self.batch_ids if is_batch else self.job_ids
        return shown_id in ids or len(self.job_ids) >= _MAX_JOBS


# The record of the request that this thread serves. It isn't a context variable, because a view's
# asyncio tasks have their own contexts, but all of them query in the request's thread.
_thread: Final = threading.local()

# An async view renders in another thread, and finds its record by the id() of its environ or
# scope. That object stays unchanged, because projects serialize request.META.
_records: Final = WeakValueDictionary[int, RequestRecord]()


@receiver([request_started, request_finished])
def _reset(environ: Any = None, scope: Any = None, **kwargs: Any) -> None:
    _thread.record = None
    if (environ_or_scope := environ or scope) is not None:
        _thread.record = RequestRecord(environ_or_scope)
        _records[id(environ_or_scope)] = _thread.record


def is_in_request() -> bool:
    """Return whether this thread is serving a request."""
    return getattr(_thread, "record", None) is not None


def note_enqueue(job_ids: Iterable[int], batch_ids: Iterable[int | None] = ()) -> None:
    """Add to the record of the request that this thread is serving, if any."""
    record = getattr(_thread, "record", None)
    if record is not None and len(record.job_ids) < _MAX_JOBS:
        record.job_ids.update(job_ids)
        record.batch_ids.update(batch_ids)


def note_unfinished(job_or_batch_id: int) -> None:
    """Record that the request that this thread is serving, if any, has read unfinished work."""
    record = getattr(_thread, "record", None)
    if record is not None and len(record.unfinished_ids) < _MAX_JOBS:
        record.unfinished_ids.add(job_or_batch_id)


def find_request_record(request: object) -> RequestRecord:
    """Return the record of ``request``, or else of this thread's request, or else an empty one."""
    environ_or_scope = getattr(request, "scope", None) or getattr(request, "META", None)
    return (
        _records.get(id(environ_or_scope)) or getattr(_thread, "record", None) or RequestRecord()
    )
