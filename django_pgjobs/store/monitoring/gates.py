"""Jobs that are blocked by breakers, limits and groups."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, JobId, fetch_rows, fetch_value, fetch_values


@dataclass(frozen=True, slots=True)
class HeldJobs:
    """How many jobs a breaker or limit blocks, up to a bound.

    ``tenants`` is read only for breakers, and leaves out 0.
    """

    name: str
    jobs: int
    tenants: Collection[int] = ()


@dataclass(frozen=True, slots=True)
class LimitCapacity:
    """The free capacity of a limit. The field names are the statement's columns.

    Attributes:
        seats: how many permits of its concurrency limit are free. None if it has no such limit.
        uses: how many more jobs its rate limit lets start in this period. None if it has no such
            limit.
        opens_in: the time until enough earlier starts stop counting against the rate, or None.
        inside: the ids of up to 10 running jobs that hold a permit.
        exhausted_for: the time left if a job has reported it as exhausted, or None.
    """

    seats: int | None
    uses: int | None
    opens_in: timedelta | None
    inside: list[JobId]
    exhausted_for: timedelta | None


@dataclass(frozen=True, slots=True)
class ExhaustedLimit:
    """A limit that has been exhausted for ``age``, apart from brief gaps."""

    name: str
    age: timedelta


def count_held(connection: Executor, *, limit: int) -> list[HeldJobs]:
    """Return how many jobs each breaker blocks, counting up to ``limit`` for each."""
    return fetch_rows(connection, "observe/count_held", {"limit": limit}, HeldJobs)


def count_waiting(connection: Executor, *, limit: int) -> list[HeldJobs]:
    """Return how many jobs each limit blocks, counting up to ``limit`` for each."""
    return fetch_rows(connection, "observe/count_waiting", {"limit": limit}, HeldJobs)


def read_limit_capacity(connection: Executor, gate: str, *, spare: int) -> LimitCapacity | None:
    """Return the free capacity of a limit, or None if there is no such limit.

    ``opens_in`` is computed for a job that can start once no more than ``spare`` of the rate is in
    use.
    """
    params = {"gate": gate, "spare": spare}
    rows = fetch_rows(connection, "observe/read_limit_capacity", params, LimitCapacity)
    return rows[0] if rows else None


def find_job_ahead(
    connection: Executor, gate: str, *, tenant_id: int, job_name: str
) -> JobId | None:
    """Return the job that a tenant's jobs of one name wait behind, although a limit has room."""
    params = {"gate": gate, "tenant_id": tenant_id, "job_name": job_name}
    job_id: JobId | None = fetch_value(connection, "observe/find_job_ahead", params)
    return job_id


def list_exhausted_limits(connection: Executor, *, walked: int) -> list[ExhaustedLimit]:
    """Return the limits that are or just were exhausted, from up to ``walked`` reports."""
    params = {"walked": walked}
    return fetch_rows(connection, "observe/list_exhausted_limits", params, ExhaustedLimit)


def find_next_of_group(connection: Executor, gate: str) -> JobId | None:
    """Return the job that is first in a group."""
    job_ids = fetch_values(connection, "observe/find_next_of_group", {"gate": gate})
    return job_ids[0] if job_ids else None
