"""Keep the validators of arguments and results out of the event loop: they may query or block.

A *validator* is the project's code that runs when an annotated class, such as a pydantic model, is
built from stored data or checked before it is stored. The ``may_validate_`` functions say whether
that can happen, so that other async jobs avoid the cost of a thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TypeVar

from asgiref.sync import sync_to_async

from ...arguments.codec import TYPED
from ...arguments.objects import classes_in
from ...arguments.signatures import parameter_annotation
from ...definitions.definition import JobDefinition
from ...definitions.privacy.encryption import has_encrypted
from ...handler.typed_results import returned_classes
from ..attempts import Attempt

T = TypeVar("T")


def may_validate_arguments(definition: JobDefinition, attempts: Sequence[Attempt]) -> bool:
    """Return whether decoding the arguments of these attempts may run a validator."""
    for attempt in attempts:
        job = attempt.job
        is_outdated = job.payload_version < definition.payload_version
        # Arguments are also converted to the annotated classes if they have an older payload
        # version, or come from a schedule (``slot`` is the scheduled time).
        is_converted = is_outdated or attempt.context.slot is not None
        if is_converted or TYPED in job.payload or has_encrypted(job.payload):
            names = definition.signature.parameters
            return any(
                classes_in(parameter_annotation(definition.receiver, name)) for name in names
            )
    return False


def may_validate_result(attempt: Attempt, result: object) -> bool:
    """Return whether storing the result of an attempt may run a validator."""
    definition = attempt.definition
    # The jobs of a chunk may have results of their own.
    if definition is None or (result is None and definition.chunk is None):
        return False
    return bool(returned_classes(definition.function))


async def call_in_thread(call: Callable[[], T], threads: ThreadPoolExecutor | None) -> T:
    """Await a call in one of ``threads``. If that is None, use the thread of Django's ORM."""
    return await sync_to_async(call, thread_sensitive=threads is None, executor=threads)()


async def finish_in_thread(call: Callable[[], None], threads: ThreadPoolExecutor | None) -> None:
    """Like ``call_in_thread``, but ignore cancellation: the handler has done its work."""
    task = asyncio.create_task(call_in_thread(call, threads))
    while not task.done():
        with suppress(asyncio.CancelledError):
            await asyncio.wait([task])
    if task.cancelled() or task.exception() is not None:
        # The process is exiting or out of threads, and the attempt still needs its outcome.
        call()
