"""The outcomes of a job's dependencies."""

from __future__ import annotations

from dataclasses import replace

from ...conf import get_connection
from ...store.gates.dependencies import EndedParent, read_parents
from ..arguments.payloads import decode_value


def parents_of(job_id: int) -> list[EndedParent]:
    """Return the outcomes of the jobs that this job waited for, ordered by id.

    Raises:
        LookupError: one of them is no longer in the history.
    """
    parents = read_parents(get_connection(), job_id)
    for parent in parents:
        if parent.status is None:
            raise LookupError(
                f"Job {job_id} depends on job {parent.id}, which is no longer in the history: "
                "it was redriven, or its row was deleted."
            )
    return [
        parent if parent.result is None else replace(parent, result=decode_value(parent.result))
        for parent in parents
    ]
