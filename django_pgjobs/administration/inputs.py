"""Read the arguments of the public operations, and raise ``OperationError`` for invalid ones."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from typing import TypeAlias, TypeVar

from ..exceptions import OperationError
from ..models import ActiveJob, CompletedJob
from ..parsing import (
    ParseError,
    from_project_time,
    parse_datetime,
    parse_duration,
    parse_id,
    parse_ids,
)
from ..producer.enqueued import EnqueuedJob
from .filters import UnfinishedFilter, UnsuccessfulFilter

Filter: TypeAlias = UnfinishedFilter | UnsuccessfulFilter
F = TypeVar("F", bound=Filter)
T = TypeVar("T")

#: The kind of filter that each bulk action takes; None for either.
_FILTERS: dict[str, type[Filter] | None] = {
    "cancel": UnfinishedFilter,
    "redrive": UnsuccessfulFilter,
    "reschedule": UnfinishedFilter,
    "purge": None,
}


def read_ids(jobs: object) -> list[int]:
    """Return the ids of one job, an iterable of jobs, or text with a list of ids."""
    if isinstance(jobs, str):
        return _read(parse_ids, jobs) or [read_id(jobs)]
    if isinstance(jobs, Iterable) and not isinstance(jobs, bytes):
        return [read_id(job) for job in jobs]
    return [read_id(jobs)]


def read_id(value: object) -> int:
    """Return an id that is given as a number, text, a job's handle or a job's model instance."""
    if isinstance(value, EnqueuedJob | ActiveJob | CompletedJob):
        value = value.id
    return _read(parse_id, value)


def read_time(value: datetime | str | None) -> datetime | None:
    """Parse text. A datetime is checked by the operation itself."""
    instant: datetime | None = (
        _read(parse_datetime, value) if isinstance(value, str) else from_project_time(value)
    )
    return instant


def read_duration(value: object) -> timedelta:
    """Return a duration that is given as a timedelta, seconds or text."""
    return _read(parse_duration, value)


def check_filter(matching: F, kind: type[Filter] | None = None) -> F:
    """Return ``matching`` if it is a filter of this kind, or of either kind by default."""
    kinds = (kind,) if kind else (UnfinishedFilter, UnsuccessfulFilter)
    if not isinstance(matching, kinds):
        expected = " or ".join(one.__name__ for one in kinds)
        raise OperationError(f"Expected an {expected}, not {matching!r}.")
    return matching


def read_bulk_options(
    action: str, matching: Filter, at: datetime | str | None
) -> dict[str, str] | None:
    """Check that a bulk action fits its filter and time, and return its stored options."""
    if action not in _FILTERS:
        raise OperationError(f"The action must be one of {', '.join(_FILTERS)}, not {action!r}.")
    at = read_time(at)
    if at is not None and not (
        action == "reschedule" and isinstance(at, datetime) and at.utcoffset() is not None
    ):
        raise OperationError(
            f"at must be an aware datetime and is only for reschedule, not {at!r}."
        )
    check_filter(matching, _FILTERS[action])
    return {"at": at.isoformat()} if at else None


def _read(parse: Callable[[object], T], value: object) -> T:
    try:
        return parse(value)
    except ParseError as error:
        raise OperationError(str(error)) from None
