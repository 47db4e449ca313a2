"""Erase a Celery task without leaving its result, its chain or its chord waiting forever.

A *hook* is an ``on_failure`` job. Every Celery task has the same one, named ``SETTLE``, which
tells Celery that the task was cancelled or is dead. It needs the task's message for that, but may
run after the message has been erased. So an erasure doesn't cancel this hook, and the erased job
keeps an *outline* for it: the ids and names of the tasks that wait, without any arguments.

Celery's terms: a *signature* describes a task to send later, an *errback* is a signature to call
after a failure, and a message's ``embed`` holds the task's chain, chord and errbacks.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final

from ...conf import get_connection
from ...definitions.privacy.encryption import stored_arguments
from ...definitions.registry import registry
from ...exceptions import PgJobsError
from ...models import ActiveJob, CompletedJob
from ...schema.job_meta import OUTLINE, TASK_ID
from ...states import SETTLE as SETTLE  # noqa: PLC0414
from ...states import JobStatus
from ...store.execute import JobId
from ...store.gates.hooks import find_hook_jobs
from .task_formats import read_message, walk
from .texts import Texts

#: The reason with which an erasure cancels jobs.
REASON: Final = "Data is erased."

#: Celery's signature types that contain other signatures, and the kwargs that hold them.
_CANVASES: Final = {"chain": ("tasks",), "group": ("tasks",), "chord": ("header", "body")}


def find_erasable_hooks(
    ids: Iterable[JobId], *, clears_celery_meta: bool = False
) -> dict[JobId, JobId]:
    """Map the id of each ``on_failure`` job of these jobs to the id of the job that it is for.

    The hooks of Celery tasks are left out, because they must still run. They have no arguments to
    erase, only a copy of the task's meta. ``clears_celery_meta`` clears that copy.
    """
    hooks = find_hook_jobs(get_connection(), ids)
    # Read the unfinished jobs first, so that a hook that finishes between the two queries is found
    # in the history.
    for model in (ActiveJob, CompletedJob):
        celery_hooks = model.objects.filter(pk__in=list(hooks), job_name=SETTLE)
        for hook_id, meta in celery_hooks.values_list("pk", "meta"):
            del hooks[JobId(hook_id)]
            if clears_celery_meta and meta:
                for table in (ActiveJob, CompletedJob):
                    table.objects.filter(pk=hook_id).update(meta=None)
    return hooks


def find_task_ids(ids: list[JobId]) -> list[str]:
    """Return the task ids under which Celery has stored the results and errors of these jobs."""
    tasks = CompletedJob.objects.filter(pk__in=ids, meta__has_key=TASK_ID)
    task_ids = [str(meta[TASK_ID]) for meta in tasks.values_list("meta", flat=True) if meta]
    # Celery copies an error to the rest of the task's chain, and to the body of its chord.
    for job in tasks.filter(status=JobStatus.DEAD):
        outline = task_outline(job, allows_custom_serializers=True) or {}
        parts = walk([outline.get("chain"), outline.get("chord")])
        task_ids += [
            str(part["task_id"]) for part in parts if isinstance(part, dict) and "task_id" in part
        ]
    return task_ids


@contextmanager
def keeping_outlines(ids: list[JobId], texts: Texts) -> Iterator[None]:
    """Wrap the erasure of these jobs, and keep the outline of each whose hook is unfinished.

    The outlines are read before the block, and written to the erased jobs' meta after it.
    An outline that contains one of the erased ``texts``, as in a task's id, is not kept.
    """
    hooks = find_hook_jobs(get_connection(), ids)
    waiting = ActiveJob.objects.filter(pk__in=list(hooks), job_name=SETTLE)
    parents = [hooks[JobId(hook_id)] for hook_id in waiting.values_list("pk", flat=True)]
    jobs = CompletedJob.objects.filter(pk__in=parents)
    outlines = {job.pk: task_outline(job, allows_custom_serializers=True) for job in jobs}
    yield
    for job_id, outline in outlines.items():
        stored = json.dumps(outline, ensure_ascii=False, default=str)
        if outline and not texts.find_contained_spellings(stored):
            job = CompletedJob.objects.filter(pk=job_id)
            job.update(meta=(job.get().meta or {}) | {OUTLINE: json.loads(stored)})


def task_outline(
    job: ActiveJob | CompletedJob,
    *,
    allows_custom_serializers: bool = False,
    with_errback_arguments: bool = False,
) -> dict[str, Any] | None:
    """Return what Celery needs of a task's request to end it; only the id if it can't be read.

    Args:
        allows_custom_serializers: also read a message that needs one of the project's own
            serializers.
        with_errback_arguments: keep the errbacks unchanged, including their arguments.
    """
    meta = job.meta or {}
    if TASK_ID not in meta:
        return meta.get(OUTLINE)
    outline = {"id": meta[TASK_ID], "task": job.job_name}
    if allows_custom_serializers:
        # The project's Celery app may register serializers.
        registry.discover()
    with suppress(PgJobsError, AttributeError, LookupError, TypeError, ValueError):
        headers, body = read_message(
            stored_arguments(job), allows_custom_serializers=allows_custom_serializers
        )
        _args, _kwargs, embed = body
        outline |= {name: headers.get(name) for name in ("group", "group_index")}
        for name in ("chord", "chain"):
            outline[name] = _outline(embed.get(name), with_errback_arguments)
        outline["errbacks"] = _errbacks(embed.get("errbacks"), with_errback_arguments)
    return outline


def _errbacks(stored: Any, with_arguments: bool) -> list[Any]:
    """Return a task's error callbacks as a list, either unchanged or as outlines."""
    errbacks = [stored] if isinstance(stored, dict) else list(stored or ())
    if with_arguments:
        return errbacks
    # An outline has no arguments. Skip an errback that has some, because it can't be called
    # without them.
    return [
        _outline(errback, with_errback_arguments=False)
        for errback in errbacks
        if not (errback.get("args") or errback.get("kwargs"))
    ]


def _outline(signature: Any, with_errback_arguments: bool) -> Any:
    """Return the names and ids in a signature, or in a list of them."""
    outline_nested = partial(_outline, with_errback_arguments=with_errback_arguments)
    if isinstance(signature, list | tuple):
        return [outline_nested(member) for member in signature]
    if signature is None:
        return None
    kind = signature.get("subtask_type")
    stored_options = signature.get("options") or {}
    options = {
        name: stored_options[name]
        for name in ("task_id", "group_id", "group_index", "queue")
        if name in stored_options
    }
    options |= {
        name: outline_nested(stored_options[name])
        for name in ("chord", "chain")
        if stored_options.get(name)
    }
    options["link_error"] = _errbacks(stored_options.get("link_error"), with_errback_arguments)
    nested_kwargs = _CANVASES.get(kind, ())
    return {
        "task": signature["task"],
        "args": [],
        "kwargs": {name: outline_nested(signature["kwargs"].get(name)) for name in nested_kwargs},
        "options": options,
        "subtask_type": kind if nested_kwargs else None,
        "immutable": signature.get("immutable", False),
    }
