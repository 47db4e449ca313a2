"""Jobs that are blocked by breakers, limits and groups."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

from ..execute import Executor, JobId, fetch_rows, fetch_values


@dataclass(frozen=True, slots=True)
class HeldJobs:
    """Jobs that a breaker holds, or that wait for a limit; a bounded count.

    Attributes:
        name: of the breaker or limit.
        jobs: how many.
        tenants: whose jobs they are; 0 where the site has no tenants. Not counted of limits.
    """

    name: str
    jobs: int
    tenants: int = 0


@dataclass(frozen=True, slots=True)
class LimitCapacity:
    """How much room a limit has.

    Attributes:
        seats: how many more may run; None for no bound.
        uses: how many more may begin; None for no bound.
        opens_in: until a use is over that still counts; None where there is none.
        inside: jobs that run, at most 10.
    """

    seats: int | None
    uses: int | None
    opens_in: timedelta | None
    inside: list[JobId]


def count_held(connection: Executor, *, limit: int) -> list[HeldJobs]:
    """Return the number of jobs that each breaker holds. See sql/observe/count_held.sql."""
    return fetch_rows(connection, "observe/count_held", {"limit": limit}, HeldJobs)


def count_waiting(connection: Executor, *, limit: int) -> list[HeldJobs]:
    """Return how many jobs wait for each limit. See sql/observe/count_waiting.sql."""
    return fetch_rows(connection, "observe/count_waiting", {"limit": limit}, HeldJobs)


def read_limit_capacity(connection: Executor, gate: str) -> LimitCapacity | None:
    """Return how much room a limit has. See sql/observe/read_limit_capacity.sql."""
    found = fetch_rows(connection, "observe/read_limit_capacity", {"gate": gate}, LimitCapacity)
    return found[0] if found else None


def find_next_of_group(connection: Executor, gate: str) -> JobId | None:
    """Return the job of a group whose turn it is. See sql/observe/find_next_of_group.sql."""
    found = fetch_values(connection, "observe/find_next_of_group", {"gate": gate})
    return found[0] if found else None
