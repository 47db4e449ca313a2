"""Read the arguments of the public operations, and raise ``OperationError`` for invalid ones."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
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
from ..producer.handles.enqueued import EnqueuedJob
from .actions.moves import check_destination
from .bulk import KINDS
from .filters import RedriveFilter, UnfinishedFilter, UnsuccessfulFilter
from .job_names import JobOrName
from .known_names import full_job_name

Filter: TypeAlias = UnfinishedFilter | UnsuccessfulFilter
F = TypeVar("F", bound=Filter)
T = TypeVar("T")


def read_ids(jobs: object) -> list[int]:
    """Return the ids of one job, an iterable of jobs, or text with a list of ids."""
    if isinstance(jobs, str):
        # If the text has no ids, ``read_id`` raises the error that says so.
        return _read(parse_ids, jobs) or [read_id(jobs)]
    if isinstance(jobs, Iterable) and not isinstance(jobs, bytes):
        return [read_id(job) for job in jobs]
    return [read_id(jobs)]


def read_id(value: object) -> int:
    """Return an id that is given as a number, text, a handle, a task's result or a job's row."""
    if isinstance(value, EnqueuedJob | ActiveJob | CompletedJob):
        value = value.id
    return _read(parse_id, value)


def read_time(value: datetime | str | None) -> datetime | None:
    """Parse text. A datetime is checked by the operation itself."""
    instant: datetime | None = (
        _read(parse_datetime, value) if isinstance(value, str) else from_project_time(value)
    )
    return instant


def read_pause_end(value: datetime | str | None) -> datetime | None:
    """Like ``read_time``, but a bare duration such as "2h" is in the future."""
    if isinstance(value, str):
        return _read(partial(parse_datetime, direction="future"), value)
    return read_time(value)


def read_duration(value: object) -> timedelta:
    """Return a duration that is given as a timedelta, seconds or text."""
    return _read(parse_duration, value)


def check_filter(matching: F, kind: type[Filter] | None = None) -> F:
    """Return ``matching`` with its job's full name. It must be of this kind, or of either."""
    _check_kind(matching, kind)
    if not isinstance(matching.job, str):
        return matching
    return replace(matching, job=full_job_name(matching.job))


def _check_kind(matching: Filter, kind: type[Filter] | None) -> None:
    # A redrive converts its filter, so users know only the public class.
    kind = UnsuccessfulFilter if kind is RedriveFilter else kind
    kinds = (kind,) if kind else (UnfinishedFilter, UnsuccessfulFilter)
    if not isinstance(matching, kinds):
        expected = " or ".join(filter_class.__name__ for filter_class in kinds)
        raise OperationError(f"Expected an {expected}, not {matching!r}.")


def read_bulk_options(
    action: str,
    matching: Filter,
    at: datetime | str | None,
    queue: str | None,
    job: JobOrName | None,
) -> dict[str, str]:
    """Check that a bulk action fits its filter and options, and return the options to store."""
    if not isinstance(action, str) or action not in KINDS:
        raise OperationError(f"The action must be one of {', '.join(KINDS)}, not {action!r}.")
    _check_kind(matching, KINDS[action].filter)
    for name, value in {"at": at, "queue": queue, "job": job}.items():
        if value is not None and name not in KINDS[action].options:
            other_action = next(key for key, kind in KINDS.items() if name in kind.options)
            raise OperationError(f"{name} is only for {other_action}, not for {action}.")
    at = read_time(at)
    if at is not None and not (isinstance(at, datetime) and at.utcoffset() is not None):
        raise OperationError(f"at must be an aware datetime, not {at!r}.")
    target = check_destination(queue, job) if action == "move" else None
    stored = {
        "at": at.isoformat() if at else None,
        "queue": queue,
        "job": target.name if target else None,
    }
    return {name: value for name, value in stored.items() if value}


def _read(parse: Callable[[object], T], value: object) -> T:
    try:
        return parse(value)
    except ParseError as error:
        raise OperationError(str(error)) from None
