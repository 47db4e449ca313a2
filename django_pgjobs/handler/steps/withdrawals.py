"""A superseded workflow and its children start no further step.

A *workflow* is a job with steps, and its *children* are jobs that it has enqueued. An enqueue
that supersedes a workflow stores a *request* to cancel its children. The workflow and those
children are then *withdrawn*. A *forward* is a request that has yet to be sent to the other
shards, where children may be too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from django.db import connections

from ...conf import get_settings, get_shards
from ...schema.job_meta import WORKFLOWS, read_meta_entry
from ...shards import noting_outage
from ...store.steps import children
from .records import Records

if TYPE_CHECKING:
    from ..context import JobContext

_FORWARDS_AT_MOST: Final = 1_000


def is_withdrawn(records: Records) -> bool:
    """Return whether this job, or a workflow that it is a child of, has been superseded.

    The journal asks before each step. ``replace`` can't lock a running job's row, so it has no way
    to tell the worker.
    """
    lineage = own_and_workflow_ids(records.context)
    # Only a job with a key can be superseded, or supersede another.
    if lineage == [records.job_id] and not records.context._reruns.has_key:  # noqa: SLF001
        return False
    if get_settings().shards:
        _forward_requests(records)
    # Requests are rare, and planning the full check costs as much as the rest of a short job.
    if not records.persist(lambda: children.has_requests(records.connection, lineage)):
        return False
    return records.persist(lambda: children.is_withdrawn(records.connection, records.job_id))


def own_and_workflow_ids(context: JobContext) -> list[int]:
    """Return the id of a running job, and those of the workflows that it is a child of."""
    workflow_ids = read_meta_entry(context._meta, WORKFLOWS, ())
    return [context.id, *map(int, workflow_ids)]


def _forward_requests(records: Records) -> None:
    """Send this job's requests to cancel its predecessor's children to the other shards.

    If that were left to maintenance, the next step could adopt a child of the superseded workflow.
    """
    forwards = records.persist(
        lambda: children.list_forwards(
            records.connection, successor_id=records.job_id, limit=_FORWARDS_AT_MOST
        )
    )
    if not forwards:
        return
    for alias in get_shards().keys() - {records.connection.alias}:
        # Skip a shard that is down. Its error is collected in a dict that nobody reads.
        with noting_outage(alias, {}):
            children.deliver_forwards(connections[alias], forwards)
