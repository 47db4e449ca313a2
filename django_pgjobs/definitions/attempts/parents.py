"""The jobs that one has waited for."""

from __future__ import annotations

from dataclasses import replace

from django.db import connections

from ...conf import get_settings
from ...store.gates.dependencies import EndedParent, read_parents
from ..arguments.payloads import decode_value


def parents_of(job_id: int) -> list[EndedParent]:
    """Return how the jobs have ended that one has waited for, in the order of ids.

    Raises:
        LookupError: one of them is in the history no more.
    """
    parents = read_parents(connections[get_settings().database], job_id)
    for parent in parents:
        if parent.status is None:
            raise LookupError(
                f"Job {job_id} has waited for job {parent.id}, which is in the history no more: "
                "it was redriven, or its row was deleted."
            )
    return [
        parent if parent.result is None else replace(parent, result=decode_value(parent.result))
        for parent in parents
    ]
