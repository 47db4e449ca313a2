"""Enqueue a job as earlier code did, to test ``upcast`` and ``former_names``."""

from __future__ import annotations

from typing import Any

from ..definitions.definition import JobDefinition
from ..definitions.registry import registry
from ..producer.enqueueing import enqueue_one, new_job
from ..producer.handles.enqueued import EnqueuedJob
from ..producer.jobs import JobRequest
from ..producer.options import NO_OPTIONS


def enqueue_old_version(
    job: JobRequest[...] | str, payload_version: int, /, **arguments: Any
) -> EnqueuedJob:
    """Enqueue a job with the arguments of an earlier ``payload_version``, without checking them.

    ::

        enqueue_old_version(render, 1, document_id=7)

    Its ``unique_by``, ``group_by`` and ``tenant_by`` apply if it has all of their arguments.

    Args:
        job: A ``@job`` function, optionally with options from ``using``, or one of its names. A
            former name is stored as it is.
        payload_version: At most the job's own.
        **arguments: The old arguments. Pass a dict in place of an object.

    Raises:
        ValueError: The job has had no such version.
        InvalidPayload: An argument cannot be stored.
        UnknownJob: No job with that name is registered.
    """
    if not isinstance(job, JobRequest | str):
        raise TypeError(f"Expected a @job function or a job name, not {job!r}.")
    current = registry.get(job) if isinstance(job, str) else job.definition
    if type(payload_version) is not int or not 1 <= payload_version <= current.payload_version:
        raise ValueError(
            f"The version of {current.name} must be from 1 to {current.payload_version}, not "
            f"{payload_version!r}."
        )
    has_key = current.unique_by is not None and arguments.keys() >= set(current.unique_by)
    old = JobDefinition(
        name=job if isinstance(job, str) else current.name,
        function=_take_anything,
        payload_version=payload_version,
        queue=current.queue,
        priority=current.priority,
        max_attempts=current.max_attempts,
        encrypt=current.encrypt,
        redact=current.redact,
        large_payload=current.large_payload,
        unique_by=current.unique_by if has_key else None,
        group_by=current.group_by if arguments.keys() >= set(current.group_by) else (),
        tenant_by=current.tenant_by if current.tenant_by in arguments else None,
    )
    options = NO_OPTIONS if isinstance(job, str) else job.options
    return enqueue_one(new_job(old, options, arguments))


def _take_anything(**arguments: Any) -> None:
    """Stand in for the old handler's signature."""
