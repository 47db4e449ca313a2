"""Job filters: select the jobs of a bulk operation by job, queue, tenant, status, time or id."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, Protocol

from django.utils import timezone

from ..definitions.definition import is_text
from ..exceptions import OperationError
from ..states import FINAL, JobStatus
from ..store.administer import (
    FoundJobs,
    Wanted,
    find_chosen_jobs,
    find_unfinished_jobs,
    find_unsuccessful_jobs,
    read_last_id,
)
from ..store.execute import Executor

#: Rows that one statement examines.
EXAMINED_AT_MOST: Final = 10_000

_BIGINT: Final = range(-(2**63), 2**63)
_LONGEST_TEXT: Final = 255


class JobFilter(Protocol):
    """Selects jobs, in batches."""

    def find(
        self,
        connection: Executor,
        *,
        after_id: int,
        until_id: int,
        tenants: frozenset[int] | None = None,
    ) -> FoundJobs:
        """Search the next batch.

        Args:
            connection: to the tables.
            after_id: only jobs with a higher id.
            until_id: and none with a higher id than this.
            tenants: only of these, whatever the filter says; None for all.
        """
        ...


@dataclass(frozen=True, slots=True)
class ChosenJobs:
    """Selects jobs by their ids, whatever their status."""

    ids: tuple[int, ...]

    def find(
        self,
        connection: Executor,
        *,
        after_id: int,
        until_id: int,
        tenants: frozenset[int] | None = None,
    ) -> FoundJobs:
        """Return those that exist, in one batch."""
        ids = [job_id for job_id in self.ids if after_id < job_id <= until_id]
        return find_chosen_jobs(connection, ids, tenants=tenants)


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedFilter:
    """Selects the unfinished jobs that match every given value.

    Attributes:
        job: name of the definition.
        queue: name.
        tenant: 0 for jobs without one.
        batch: its id.
        status: such as ``pending``.
        since: enqueued at or after; an aware datetime.
        until: enqueued before.

    Raises:
        OperationError: a value is invalid.
    """

    job: str | None = None
    queue: str | None = None
    tenant: int | None = None
    batch: int | None = None
    status: str | None = None
    since: datetime | None = None
    until: datetime | None = None

    def __post_init__(self) -> None:
        _check(self, {status.value for status in JobStatus if status not in FINAL} | {None})

    def find(
        self,
        connection: Executor,
        *,
        after_id: int,
        until_id: int,
        tenants: frozenset[int] | None = None,
    ) -> FoundJobs:
        """Search the next batch of unfinished jobs."""
        return find_unfinished_jobs(
            connection,
            after_id=after_id,
            until_id=until_id,
            limit=EXAMINED_AT_MOST,
            **parameters_of(self, tenants),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class UnsuccessfulFilter:
    """Selects the dead or cancelled jobs that match every given value.

    Attributes:
        status: ``dead`` or ``cancelled``.
        job: name of the definition.
        queue: name.
        tenant: 0 for jobs without one.
        batch: its id.
        fingerprint: of the job's last error.
        since: finished at or after; an aware datetime.
        until: finished before.

    Raises:
        OperationError: a value is invalid.
    """

    status: str = JobStatus.DEAD.value
    job: str | None = None
    queue: str | None = None
    tenant: int | None = None
    batch: int | None = None
    fingerprint: str | None = None
    since: datetime | None = None
    until: datetime | None = None

    def __post_init__(self) -> None:
        _check(self, {JobStatus.DEAD.value, JobStatus.CANCELLED.value})
        _check_text("fingerprint", self.fingerprint)

    def find(
        self,
        connection: Executor,
        *,
        after_id: int,
        until_id: int,
        tenants: frozenset[int] | None = None,
    ) -> FoundJobs:
        """Search the next batch of dead or cancelled jobs."""
        return find_unsuccessful_jobs(
            connection,
            after_id=after_id,
            until_id=until_id,
            limit=EXAMINED_AT_MOST,
            fingerprint=self.fingerprint,
            **parameters_of(self, tenants),
        )


def search(
    connection: Executor, wanted: JobFilter, *, tenants: frozenset[int] | None = None
) -> Iterator[FoundJobs]:
    """Yield the jobs that match, in ascending batches, each of which may be empty.

    Each job once, and none that was enqueued after the start: so it ends, also when the jobs it
    has found are redriven, fail again and match again.

    Args:
        connection: to the tables.
        wanted: selects the jobs.
        tenants: only of these, whatever the filter says; None for all.
    """
    until_id = read_last_id(connection)
    last_id: int | None = 0
    while last_id is not None:
        found = wanted.find(connection, after_id=last_id, until_id=until_id, tenants=tenants)
        yield found
        last_id = found.last_id if found.examined >= EXAMINED_AT_MOST else None


def parameters_of(
    wanted: UnfinishedFilter | UnsuccessfulFilter, tenants: frozenset[int] | None
) -> Wanted:
    """Return the values of a filter for a statement; only of ``tenants``, unless that is None."""
    return Wanted(
        status=wanted.status and JobStatus(wanted.status).value,
        job_name=wanted.job,
        queue=wanted.queue,
        tenants=_tenants(wanted.tenant, tenants),
        batch_id=wanted.batch,
        since=wanted.since,
        until=wanted.until,
    )


def _tenants(wanted: int | None, allowed: frozenset[int] | None) -> list[int] | None:
    if wanted is None:
        return None if allowed is None else list(allowed)
    return [wanted] if allowed is None or wanted in allowed else []


def _check(wanted: Any, statuses: set[Any]) -> None:
    _check_text("job", wanted.job)
    _check_text("queue", wanted.queue)
    for name in ("tenant", "batch"):
        number = getattr(wanted, name)
        if number is not None and (type(number) is not int or number not in _BIGINT):
            raise OperationError(f"{name} must be a whole number, not {number!r}.")
    if wanted.status not in statuses:
        known = ", ".join(sorted(status for status in statuses if status))
        raise OperationError(f"status must be one of {known}, not {wanted.status!r}.")
    for name in ("since", "until"):
        instant = getattr(wanted, name)
        if instant is not None and not (
            isinstance(instant, datetime) and timezone.is_aware(instant)
        ):
            raise OperationError(f"{name} must be an aware datetime, not {instant!r}.")


def _check_text(name: str, value: object) -> None:
    if value is not None and not is_text(value, _LONGEST_TEXT):
        raise OperationError(f"{name} must be text of 1 to {_LONGEST_TEXT} bytes, not {value!r}.")
