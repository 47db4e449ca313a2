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
    """The free capacity of a limit.

    Attributes:
        seats: free concurrency permits; None if concurrency is unlimited.
        uses: how many more jobs may start in this period; None if the rate is unlimited.
        opens_in: the time until enough earlier starts stop counting against the rate, or None.
        inside: up to 10 running jobs that hold a permit.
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
    """Return how many jobs each breaker blocks."""
    return fetch_rows(connection, "observe/count_held", {"limit": limit}, HeldJobs)


def count_waiting(connection: Executor, *, limit: int) -> list[HeldJobs]:
    """Return how many jobs wait for each limit."""
    return fetch_rows(connection, "observe/count_waiting", {"limit": limit}, HeldJobs)


def read_limit_capacity(connection: Executor, gate: str, *, spare: int) -> LimitCapacity | None:
    """Return the free capacity of a limit."""
    # ``spare`` is how much of the rate may be in use when the job in question starts.
    params = {"gate": gate, "spare": spare}
    rows = fetch_rows(connection, "observe/read_limit_capacity", params, LimitCapacity)
    return rows[0] if rows else None


def find_job_ahead(
    connection: Executor, gate: str, *, tenant_id: int, job_name: str
) -> JobId | None:
    """Return the job that these jobs wait behind at a limit that has room for them."""
    params = {"gate": gate, "tenant_id": tenant_id, "job_name": job_name}
    job_id: JobId | None = fetch_value(connection, "observe/find_job_ahead", params)
    return job_id


def list_exhausted_limits(connection: Executor, *, walked: int) -> list[ExhaustedLimit]:
    """Return the recently exhausted limits."""
    params = {"walked": walked}
    return fetch_rows(connection, "observe/list_exhausted_limits", params, ExhaustedLimit)


def find_next_of_group(connection: Executor, gate: str) -> JobId | None:
    """Return the job that is first in a group."""
    job_ids = fetch_values(connection, "observe/find_next_of_group", {"gate": gate})
    return job_ids[0] if job_ids else None
