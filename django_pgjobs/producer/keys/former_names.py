"""Find the unique keys of a job that has been renamed.

Keys are stored by job name, so each is looked up under the current name and under every former
one. A *request* is one job of an enqueue, and a key's *holder* is the existing job that has it.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass, replace

from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...store.enqueue import NewJob, key_gate
from ...store.execute import Executor
from ...store.keys.unique_keys import find_holders
from ..enqueue_requests import EnqueueRequest, at_position


@dataclass(slots=True)
class KeyLookup:
    """A request's job under one of its names."""

    request: EnqueueRequest
    job: NewJob


def copies_under_former_names(job: NewJob) -> list[NewJob]:
    """Return a copy of a job for each of its former names, if it has a key."""
    if not (job.idempotency_key or job.shared_key):
        return []
    definition = registry.peek(job.job_name)
    names = definition.names if definition else ()
    return [replace(job, job_name=name) for name in names if name != job.job_name]


def lookups_for_all_names(requests: Iterable[EnqueueRequest]) -> list[KeyLookup]:
    """Return each request's job under its current name, and then under its former ones."""
    return [
        KeyLookup(request, job)
        for request in requests
        for job in (request.job, *copies_under_former_names(request.job))
    ]


def former_key_hashes(job: NewJob) -> dict[str, str]:
    """Map each former name of a debounced job to the hash of its key under that name."""
    return {
        copy.job_name: key_gate(copy)
        for copy in copies_under_former_names(job)
        if job.is_debounced
    }


def find_holders_of_renamed(connection: Executor, requests: Iterable[EnqueueRequest]) -> None:
    """Resolve each request for a renamed job with the holder of its key, if there is one.

    A holder with the current name takes precedence over one with a former name.
    """
    lookups = lookups_for_all_names(
        request for request in requests if copies_under_former_names(request.job)
    )
    if not lookups:
        return
    holders = find_holders(connection, [lookup.job for lookup in lookups])
    # In reverse, so that the current name overwrites the others.
    for position, job_id in sorted(holders.items(), reverse=True):
        if job_id:
            at_position(lookups, position).request.resolve(
                job_id, "found", needs_cancellation_check=True
            )


def job_aliases_json(definitions: Iterable[JobDefinition] = registry) -> str:
    """Return a JSON object that maps each name of a renamed job to all of its names."""
    renamed = [definition.names for definition in definitions if definition.former_names]
    return json.dumps({name: names for names in renamed for name in names})
