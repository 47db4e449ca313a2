"""Job filters: select the jobs of a bulk action by name, queue, tenant, status, time or id.

``UnfinishedFilter`` selects unfinished jobs, ``UnsuccessfulFilter`` dead or cancelled ones, and
``ChosenJobs`` a list of ids. A parameter named ``wanted`` is any of the three. ``search`` yields
the matching ids in batches, so that no statement has to read a whole table.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from dataclasses import dataclass, field, fields
from datetime import datetime
from typing import Any, Final, Literal, NoReturn, Self, TypeAlias, TypeVar

from django.db.models import Model
from django.utils import timezone

from ..adapters.pickles import unpickled_with_defaults
from ..arguments.attributes import ADDED_FIELD
from ..definitions.definition import is_text
from ..exceptions import OperationError
from ..parsing import from_project_time, make_plain
from ..parsing.tenants import Tenant, plain_tenant, tenant_problems
from ..states import FINAL, JobStatus
from ..store.execute import Executor
from ..store.operations.administer import (
    FilterParams,
    FoundJobs,
    find_chosen_jobs,
    find_unfinished_jobs,
    find_unsuccessful_jobs,
    read_last_id,
)
from .job_names import JobOrName, name_of_job, selected_names

#: The maximum number of rows that one statement examines.
EXAMINED_AT_MOST: Final = 10_000

_BIGINT: Final = range(-(2**63), 2**63)
_LONGEST_TEXT: Final = 255


@dataclass(frozen=True, slots=True)
class ChosenJobs:
    """Selects jobs by id, whatever their status."""

    ids: tuple[int, ...]

    def find(
        self,
        connection: Executor,
        *,
        after_id: int,
        until_id: int,
        tenants: frozenset[int] | None = None,
        former_names: Sequence[str] | None = None,
    ) -> FoundJobs:
        """Return the chosen jobs that exist, in one batch."""
        ids = [job_id for job_id in self.ids if after_id < job_id <= until_id]
        return find_chosen_jobs(connection, ids, tenants=tenants)


class _Filter:
    """A base class that refuses ``tenant=None`` and ``batch=None``.

    The pk of a deleted object is None, and would select all jobs. The check is in ``__new__``,
    because ``__post_init__`` can't tell an explicit None from an omitted value.
    """

    __slots__ = ()

    def __new__(cls, *_args: Any, **values: Any) -> Self:
        # Don't refuse a call that passes every field. It makes a copy of a filter, as replace()
        # does, or unpickling, or decoding a job's argument.
        names = {filter_field.name for filter_field in fields(UnfinishedFilter)}
        # A finished job has no wait, and neither has a filter that an earlier release has stored.
        is_copy = names - {"wait"} <= values.keys()
        for name in ("tenant", "batch"):
            is_explicit_none = name in values and values[name] is None
            if is_explicit_none and not is_copy:
                refuse_none(name)
        return super().__new__(cls)


@unpickled_with_defaults
@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedFilter(_Filter):
    """Selects the unfinished jobs that match every given value.

    Attributes:
        job: a job, or its full or short name. Its former names are included, but a former name
            selects only itself.
        queue: the queue name.
        tenant: an id, a UUID, a string or a model instance, or 0 for jobs without a tenant.
        batch: the batch id.
        status: a stored status value, such as ``pending``.
        wait: the name of a wait that the job is suspended at.
        since: enqueued at or after this aware datetime.
        until: enqueued before this aware datetime.
        all: allows a filter without other values, which an irreversible action otherwise refuses.

    Raises:
        OperationError: a value is invalid, or None is passed for ``tenant`` or ``batch``.
    """

    job: JobOrName | None = None
    queue: str | None = None
    tenant: Tenant | None = None
    batch: int | None = None
    status: str | None = None
    since: datetime | None = None
    until: datetime | None = None
    all: bool = False
    wait: str | None = field(default=None, metadata=ADDED_FIELD)

    def __post_init__(self) -> None:
        make_plain(self)
        unfinished_statuses = {status.value for status in JobStatus if status not in FINAL}
        _check_common_fields(self, unfinished_statuses | {None})
        _check_text("wait", self.wait)

    def find(
        self,
        connection: Executor,
        *,
        after_id: int,
        until_id: int,
        tenants: frozenset[int] | None = None,
        former_names: Sequence[str] | None = None,
    ) -> FoundJobs:
        """Return the next batch of matching unfinished jobs."""
        return find_unfinished_jobs(
            connection,
            after_id=after_id,
            until_id=until_id,
            limit=EXAMINED_AT_MOST,
            wait=self.wait,
            **filter_parameters(self, tenants, former_names),
        )


@unpickled_with_defaults
@dataclass(frozen=True, slots=True, kw_only=True)
class UnsuccessfulFilter(_Filter):
    """Selects the dead or cancelled jobs that match every given value.

    Attributes:
        status: ``dead`` or ``cancelled``.
        job: a job, or its full or short name. Its former names are included, but a former name
            selects only itself.
        queue: the queue name.
        tenant: an id, a UUID, a string or a model instance, or 0 for jobs without a tenant.
        batch: the batch id.
        fingerprint: the fingerprint of the job's last error.
        error_classes: the dotted path of that error's class, or several with commas between them.
            ``none`` matches jobs without an error.
        fault: ``site`` leaves out the webhooks that failed because of a customer's receiver.
        since: finished at or after this aware datetime.
        until: finished before this aware datetime.
        all: allows a filter without other values, which an irreversible action otherwise refuses.

    Raises:
        OperationError: a value is invalid, or None is passed for ``tenant`` or ``batch``.
    """

    status: str = JobStatus.DEAD.value
    job: JobOrName | None = None
    queue: str | None = None
    tenant: Tenant | None = None
    batch: int | None = None
    fingerprint: str | None = None
    since: datetime | None = None
    until: datetime | None = None
    all: bool = False
    error_classes: str | None = field(default=None, metadata=ADDED_FIELD)
    fault: Literal["site"] | None = field(default=None, metadata=ADDED_FIELD)

    def __post_init__(self) -> None:
        make_plain(self)
        _check_common_fields(self, {JobStatus.DEAD.value, JobStatus.CANCELLED.value})
        _check_text("fingerprint", self.fingerprint)
        _check_text("error_classes", self.error_classes)
        if self.fault not in (None, "site"):
            raise OperationError(f"fault must be 'site' or None, not {self.fault!r}.")

    def find(
        self,
        connection: Executor,
        *,
        after_id: int,
        until_id: int,
        tenants: frozenset[int] | None = None,
        former_names: Sequence[str] | None = None,
    ) -> FoundJobs:
        """Return the next batch of matching dead or cancelled jobs."""
        return find_unsuccessful_jobs(
            connection,
            after_id=after_id,
            until_id=until_id,
            limit=EXAMINED_AT_MOST,
            fingerprint=self.fingerprint,
            error_classes=self.error_classes.split(",") if self.error_classes else None,
            own_only=self.fault is not None,
            for_redrive=isinstance(self, RedriveFilter),
            **filter_parameters(self, tenants, former_names),
        )


class RedriveFilter(UnsuccessfulFilter):
    """The filter of a redrive, which leaves out the jobs of offboarded tenants."""

    __slots__ = ()

    @classmethod
    def like(cls, wanted: UnsuccessfulFilter) -> Self:
        """Return a filter with the same values."""
        return cls(**{field.name: getattr(wanted, field.name) for field in fields(wanted)})


#: Each filter has a ``find`` method, which returns the next batch of matches with
#: ``after_id < id <= until_id``. If ``tenants`` is given, it leaves out other tenants' jobs.
#: ``former_names`` defaults to those that the code declares for the filter's job.
JobFilter: TypeAlias = ChosenJobs | UnfinishedFilter | UnsuccessfulFilter
_F = TypeVar("_F", bound=JobFilter)


def for_action(action: str, wanted: _F) -> _F | RedriveFilter:
    """Return a filter as an action applies it."""
    if action == "redrive" and isinstance(wanted, UnsuccessfulFilter):
        return RedriveFilter.like(wanted)
    return wanted


def require_selection(wanted: JobFilter) -> None:
    """Refuse a filter whose values are all missing, as after an unset variable or a blank form.

    Raises:
        OperationError: the filter is empty.
    """
    if isinstance(wanted, ChosenJobs) or wanted.all:
        return
    # A filter for finished jobs always has a status.
    ignored = {"all", "status"} if isinstance(wanted, UnsuccessfulFilter) else {"all"}
    names = (filter_field.name for filter_field in fields(wanted))
    if all(getattr(wanted, name) is None for name in names if name not in ignored):
        raise OperationError(
            f"The filter would select all {wanted.status or 'unfinished'} jobs, so nothing was "
            "changed. Specify a value such as job or tenant, or all=True (all=1 in a request)."
        )


def refuse_none(name: str) -> NoReturn:
    """Raise OperationError for an id that was passed as None."""
    raise OperationError(
        f"{name} is None, as the pk of a deleted object is. Pass an id, or leave {name} out to "
        f"select every {name}."
    )


def search(
    connection: Executor, wanted: JobFilter, *, tenants: frozenset[int] | None = None
) -> Iterator[FoundJobs]:
    """Yield the matching jobs in batches, in id order. A batch may be empty.

    Each job is yielded once, and jobs enqueued after the search started are left out. So the
    search terminates even if the jobs it finds are redriven, fail again and match again. If
    ``tenants`` is given, only their jobs are yielded, whatever the filter says.
    """
    until_id = read_last_id(connection)
    last_id: int | None = 0
    while last_id is not None:
        found = wanted.find(connection, after_id=last_id, until_id=until_id, tenants=tenants)
        yield found
        last_id = found.last_id if may_have_more(found) else None


def may_have_more(found: FoundJobs) -> bool:
    """Return whether a search may find more jobs after this batch."""
    return found.examined >= EXAMINED_AT_MOST


def list_former_names(wanted: JobFilter) -> list[str]:
    """Return the former names that a filter selects beside its own job name."""
    if isinstance(wanted, ChosenJobs) or wanted.job is None:
        return []
    return list(selected_names(wanted.job)[1:])


def filter_parameters(
    wanted: UnfinishedFilter | UnsuccessfulFilter,
    tenants: frozenset[int] | None,
    former_names: Sequence[str] | None = None,
) -> FilterParams:
    """Return a filter's values as statement parameters, limited to ``tenants`` if given."""
    if former_names is None:
        former_names = list_former_names(wanted)
    return FilterParams(
        status=wanted.status and JobStatus(wanted.status).value,
        stored_names=None if wanted.job is None else [name_of_job(wanted.job), *former_names],
        queue=wanted.queue,
        tenants=_allowed_tenants(plain_tenant(wanted.tenant), tenants),
        batch_id=wanted.batch,
        since=wanted.since,
        until=wanted.until,
    )


def _allowed_tenants(tenant: int | None, allowed: frozenset[int] | None) -> list[int] | None:
    """Return the filter's tenant, or else all, within those ``allowed``. None means no limit."""
    if tenant is None:
        return None if allowed is None else list(allowed)
    return [tenant] if allowed is None or tenant in allowed else []


def _check_common_fields(
    wanted: UnfinishedFilter | UnsuccessfulFilter, statuses: Set[str | None]
) -> None:
    """Validate the fields that both filters have, and normalize the job, tenant and times."""
    if type(wanted.all) is not bool:
        raise OperationError(f"all must be True or False, not {wanted.all!r}.")
    if wanted.job is not None:
        object.__setattr__(wanted, "job", name_of_job(wanted.job))
    _check_text("job", wanted.job)
    _check_text("queue", wanted.queue)
    object.__setattr__(wanted, "tenant", _tenant_id(wanted.tenant))
    for name in ("tenant", "batch"):
        number = getattr(wanted, name)
        if number is not None and (type(number) is not int or number not in _BIGINT):
            raise OperationError(f"{name} must be a 64-bit integer, not {number!r}.")
    if wanted.status not in statuses:
        choices = ", ".join(sorted(status for status in statuses if status))
        raise OperationError(f"status must be one of {choices}, not {wanted.status!r}.")
    for name in ("since", "until"):
        instant = from_project_time(getattr(wanted, name))
        object.__setattr__(wanted, name, instant)
        is_aware = isinstance(instant, datetime) and timezone.is_aware(instant)
        if instant is not None and not is_aware:
            raise OperationError(f"{name} must be an aware datetime, not {instant!r}.")


def _tenant_id(value: Tenant | None) -> Any:
    if isinstance(value, Model) and value.pk is None:
        raise OperationError(
            f"tenant is a deleted or unsaved {type(value).__name__}. Create the filter "
            "before you delete it. Don't pass its pk, which is None."
        )
    tenant = plain_tenant(value)
    if isinstance(tenant, str):
        raise OperationError(*tenant_problems(tenant))
    return tenant


def _check_text(name: str, value: object) -> None:
    if value is not None and not is_text(value, _LONGEST_TEXT):
        raise OperationError(f"{name} must be text of 1 to {_LONGEST_TEXT} bytes, not {value!r}.")
