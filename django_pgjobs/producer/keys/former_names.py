"""Keys across a rename. They are stored by job name, so they are looked up under each name."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import replace

from ...definitions.definition import JobDefinition
from ...definitions.registry import registry
from ...store.enqueue import NewJob, key_gate
from ...store.execute import Executor, JobId
from ...store.keys import find_holders


def aliases_of(job: NewJob) -> list[NewJob]:
    """Return a copy of a job for each of its former names, if it has a key."""
    if not (job.idempotency_key or job.shared_key):
        return []
    definition = registry.peek(job.job_name)
    names = definition.names if definition else ()
    return [replace(job, job_name=name) for name in names if name != job.job_name]


def with_aliases(jobs: Iterable[tuple[int, NewJob]]) -> list[tuple[int, NewJob]]:
    """Return numbered jobs, each followed by its aliases with the same number."""
    return [(index, one) for index, job in jobs for one in (job, *aliases_of(job))]


def former_gates(job: NewJob) -> dict[str, str]:
    """Return the gates of a debounced job's key, by its former names."""
    return {one.job_name: key_gate(one) for one in aliases_of(job) if job.is_debounced}


def find_renamed(connection: Executor, jobs: Mapping[int, NewJob]) -> dict[int, JobId]:
    """Return the holders of the keys of renamed jobs by index, preferring the current name."""
    named = with_aliases((index, job) for index, job in jobs.items() if aliases_of(job))
    holders = find_holders(connection, [job for _, job in named]) if named else {}
    return {named[at - 1][0]: one for at, one in sorted(holders.items(), reverse=True) if one}


def all_aliases(definitions: Iterable[JobDefinition] = registry) -> str:
    """Return a JSON object that maps each name of a renamed job to all of its names."""
    renamed = [one for one in definitions if one.former_names]
    return json.dumps({name: one.names for one in renamed for name in one.names})
