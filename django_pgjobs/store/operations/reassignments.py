"""Statements that give waiting jobs another tenant."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ..execute import Executor, JobId, execute, fetch_rows


@dataclass(frozen=True, slots=True)
class Reassignment:
    """A job, its new tenant, and the key of that tenant to store with it.

    ``payload`` has its arguments if they had to be encrypted again for that tenant.
    """

    id: JobId
    tenant_id: int
    tenant_key: str | None
    payload: dict[str, Any] | None = None


@dataclass(frozen=True, slots=True)
class ReassignmentCheck:
    """What keeps a job from its new tenant. See the statement's header."""

    id: JobId
    is_bound: bool
    is_key_taken: bool
    is_group_taken: bool


def check_reassignments(
    connection: Executor, jobs: Sequence[Reassignment], *, aliases: str
) -> list[ReassignmentCheck]:
    """Read what would keep jobs from their new tenants."""
    params = {
        "ids": [job.id for job in jobs],
        "tenants": [job.tenant_id for job in jobs],
        "aliases": aliases,
    }
    return fetch_rows(connection, "administer/check_reassignments", params, ReassignmentCheck)


def reassign_jobs(connection: Executor, jobs: Sequence[Reassignment]) -> None:
    """Give locked jobs their new tenants."""
    params = {
        "ids": [job.id for job in jobs],
        "tenants": [job.tenant_id for job in jobs],
        "tenant_keys": [job.tenant_key for job in jobs],
    }
    execute(connection, "administer/reassign_jobs", params)
