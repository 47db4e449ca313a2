"""Concurrency limits and rate limits, and the keys that decide which jobs share one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from decimal import Decimal, InvalidOperation
from math import ceil
from typing import Any, Final

from ...exceptions import InvalidHandler
from ...parsing import make_plain, short_repr
from ...schema.gate_names import LIMIT
from ...store.gates import admission
from ...utils.decimals import own_arithmetic
from .keys import decoded, normalize_names, shared_key

_MAX_INTEGER: Final = 2**31 - 1
_MAX_NAME_LENGTH: Final = 255

_PERIODS: Final = {
    "per_second": timedelta(seconds=1),
    "per_minute": timedelta(minutes=1),
    "per_hour": timedelta(hours=1),
    "per_day": timedelta(days=1),
}


@dataclass(frozen=True, slots=True)
class Limit:
    """A concurrency limit, a rate limit, or both: ``Limit("stripe", concurrency=10)``.

    All workers and all jobs that use the name share the limit. Rates use a sliding window, so
    ``per_minute=600`` starts at most 600 jobs in any 60 seconds. Operators can override the
    numbers in the admin.

    Attributes:
        name: the resource being limited: 1 to 255 characters, without ``/``.
        concurrency: maximum number of jobs running at once.
        per_second: maximum number of jobs started per second. Set at most one of the four rates.
        per_minute: the same, per minute.
        per_hour: the same, per hour.
        per_day: the same, per day.
        by: one or more argument names. Each distinct value gets its own limit.
        per_tenant: whether each tenant gets its own limit.
        cost: how many permits a job takes: a number, or the name of the argument that holds it.
            A job that costs more than the whole limit takes all of it.

    Raises:
        InvalidHandler: an option is invalid.
    """

    name: str
    _: KW_ONLY
    concurrency: int | None = None
    per_second: int | None = None
    per_minute: int | None = None
    per_hour: int | None = None
    per_day: int | None = None
    by: str | Sequence[str] = ()
    per_tenant: bool = False
    cost: int | str = 1

    def __post_init__(self) -> None:
        make_plain(self)
        object.__setattr__(self, "by", normalize_names(self.by))
        if problem := next(_problems(self), None):
            raise InvalidHandler(f"Invalid limit {self.name!r}: {problem}")

    @property
    def arguments(self) -> tuple[str, ...]:
        """The names of the job arguments that this limit reads."""
        return (*self.by, self.cost) if isinstance(self.cost, str) else tuple(self.by)

    @property
    def declared(self) -> admission.DeclaredLimit:
        """The values that are stored in the limits table."""
        for option, period in _PERIODS.items():
            if (per_period := getattr(self, option)) is not None:
                return admission.DeclaredLimit(self.name, self.concurrency, per_period, period)
        return admission.DeclaredLimit(self.name, self.concurrency, None, None)

    def gate_of(self, tenant_id: int, arguments: Mapping[str, Any]) -> str:
        """Return the name of the gate for a job with this tenant and these encoded arguments."""
        key = shared_key(arguments, self.by, tenant_id=tenant_id if self.per_tenant else None)
        return f"{LIMIT}{self.name}/{key}" if key else f"{LIMIT}{self.name}"

    def cost_of(self, arguments: Mapping[str, Any]) -> int:
        """Return how many permits a job takes, rounded up. A non-numeric value counts as 1."""
        if not isinstance(self.cost, str):
            return self.cost
        try:
            with own_arithmetic():
                cost = Decimal(str(decoded(arguments[self.cost])))
                return ceil(min(max(cost, Decimal(0)), Decimal(_MAX_INTEGER)))
        except InvalidOperation:
            return 1


def normalize_limits(limits: Any, concurrency: Any, job_name: str) -> Any:
    """Return a job's limits as a tuple. ``concurrency`` adds a limit named after the job."""
    if isinstance(limits, Iterable):
        limits = tuple(limits)
    elif isinstance(limits, Limit):
        limits = (limits,)
    if concurrency is None or not isinstance(limits, tuple):
        return limits
    return (*limits, Limit(job_name, concurrency=concurrency))


def limit_problems(limits: object) -> list[str]:
    """Validate a job's ``limits`` option."""
    if not isinstance(limits, tuple) or not all(isinstance(limit, Limit) for limit in limits):
        return [f"limits must be a list of Limit objects, not {short_repr(limits)}."]
    names = [limit.name for limit in limits]
    return [f"the limit {name!r} is listed twice." for name in names if names.count(name) > 1][:1]


def _problems(limit: Limit) -> Iterator[str]:
    name = limit.name
    is_name = isinstance(name, str) and 1 <= len(name) <= _MAX_NAME_LENGTH and name.isprintable()
    if not is_name or "/" in name:
        yield f"the name must be a string of 1 to {_MAX_NAME_LENGTH} characters without '/'."
    yield from _capacity_problems(limit)
    if not isinstance(limit.by, tuple) or not all(isinstance(part, str) for part in limit.by):
        yield f"by must be an argument name or a list of them, not {short_repr(limit.by)}."
    if not isinstance(limit.cost, str) and not _is_count(limit.cost):
        yield f"cost must be a non-negative integer or an argument name, not {limit.cost!r}."


def _capacity_problems(limit: Limit) -> Iterator[str]:
    for option in ("concurrency", *_PERIODS):
        number = getattr(limit, option)
        if number is not None and not _is_count(number):
            yield f"{option} must be an integer from 0 to {_MAX_INTEGER}, not {number!r}."
    rates = [option for option in _PERIODS if getattr(limit, option) is not None]
    if len(rates) > 1:
        yield f"set only one rate, not {' and '.join(rates)}. Use a separate Limit for each."
    if not rates and limit.concurrency is None:
        yield f"set concurrency, a rate ({', '.join(_PERIODS)}), or both."


def _is_count(number: object) -> bool:
    return type(number) is int and 0 <= number <= _MAX_INTEGER
