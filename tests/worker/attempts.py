"""Attempts that no claim has made, and handlers for them."""

from __future__ import annotations

import threading
from dataclasses import replace

from django_pgjobs import ChunkedJob, JobContext
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.pools import THREADS
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.worker.attempts import Attempt, Phase, build_context
from tests.factories import WORKER


def attempt_of(payload="{}", *, claims=1, attempt=1, version=1):
    job = ClaimedJob(
        id=7,
        job_name="tests.job",
        tenant_id=0,
        queue_name="default",
        priority=0,
        claim_order=0,
        fence_token=99,
        attempt=attempt,
        max_attempts=3,
        claims=claims,
        payload=payload,
        payload_version=version,
        meta=None,
    )
    context = JobContext(id=7, name="tests.job", claims=claims, attempt=attempt, max_attempts=3)
    return Attempt(job, context, THREADS)


def raises(error):
    def handler():
        raise error

    return handler


def new_attempt(number=1, *, stopping=None, is_chunked=False, pool="threads", **fields):
    job = replace(attempt_of().job, id=number, fence_token=number, **fields)
    context = build_context(job, WORKER, stopping or threading.Event(), is_chunked=is_chunked)
    return Attempt(job, context, pool)


def chunk_of(*members):
    """Return the attempts of one handler call, given the fields of each job."""
    chunk = [new_attempt(n, is_chunked=True, **fields) for n, fields in enumerate(members, 10)]
    for attempt in chunk:
        attempt.chunk = chunk
    return chunk


def plain() -> None: ...


def with_context(context: JobContext) -> None: ...


def chunked(jobs: list[ChunkedJob]) -> None: ...


def started(function=plain, chunk=None, **fields):
    """Return an attempt whose handler has been called."""
    attempt = new_attempt(is_chunked=bool(chunk), **fields)
    attempt.definition = JobDefinition(name="tests.job", function=function, chunk=chunk)
    attempt.advance(Phase.RUNNING)
    attempt.started_at = 0.0
    return attempt
