"""Limits: how many jobs of some kind run at a time or begin in a period, and who shares them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from decimal import Decimal, InvalidOperation
from math import ceil
from typing import Any, Final

from ...exceptions import InvalidHandler
from ...store.gates.admission import DeclaredLimit
from ...store.gates.names import LIMIT
from .keys import decoded, names_of, plain, shared_key

_MOST: Final = 2**31 - 1
_LONGEST_NAME: Final = 255

_PERIODS: Final = {
    "per_second": timedelta(seconds=1),
    "per_minute": timedelta(minutes=1),
    "per_hour": timedelta(hours=1),
    "per_day": timedelta(days=1),
}


@dataclass(frozen=True, slots=True)
class Limit:
    """So many jobs at a time, or so many in a period: ``Limit("stripe", at_a_time=10)``.

    Shared by all workers and by all jobs that name it, and never exceeded: in no minute does
    ``per_minute=600`` let more than 600 through, whenever that minute begins. Operators change the
    numbers in the admin, for all workers at once.

    Attributes:
        name: of what is limited: 1 to 255 characters without ``/``.
        at_a_time: how many run at a time.
        per_second: how many begin in any second. Give one of the four periods at most.
        per_minute: likewise.
        per_hour: likewise.
        per_day: likewise.
        by: name of an argument, or several: each value of theirs has the limit for itself.
        per_tenant: each tenant has the limit for itself.
        cost: how much of the limit a job takes: a number, or the name of the argument that holds
            it. A job that needs more than there is takes all of it.

    Raises:
        InvalidHandler: a value makes no sense.
    """

    name: str
    _: KW_ONLY
    at_a_time: int | None = None
    per_second: int | None = None
    per_minute: int | None = None
    per_hour: int | None = None
    per_day: int | None = None
    by: str | Sequence[str] = ()
    per_tenant: bool = False
    cost: int | str = 1

    def __post_init__(self) -> None:
        object.__setattr__(self, "name", plain(self.name))
        object.__setattr__(self, "by", names_of(self.by))
        for problem in _problems(self):
            raise InvalidHandler(f"Limit: {problem}")

    @property
    def arguments(self) -> tuple[str, ...]:
        """Names of the arguments that it needs to know."""
        return (*self.by, self.cost) if isinstance(self.cost, str) else tuple(self.by)

    @property
    def declared(self) -> DeclaredLimit:
        """What is written to the table."""
        periods = [(getattr(self, name), period) for name, period in _PERIODS.items()]
        per_period, period = next((one for one in periods if one[0] is not None), (None, None))
        return DeclaredLimit(self.name, self.at_a_time, per_period, period)

    def gate_of(self, tenant_id: int, arguments: Mapping[str, Any]) -> str:
        """Return the name of the line in which a job waits.

        Args:
            tenant_id: of the job.
            arguments: of the job, encoded.
        """
        key = shared_key(arguments, self.by, tenant_id=tenant_id if self.per_tenant else None)
        return f"{LIMIT}{self.name}/{key}" if key else f"{LIMIT}{self.name}"

    def cost_of(self, arguments: Mapping[str, Any]) -> int:
        """Return how much of the limit a job takes, rounded up. What is no number counts as 1."""
        if not isinstance(self.cost, str):
            return self.cost
        try:
            cost = Decimal(str(decoded(arguments[self.cost])))
            return ceil(min(max(cost, Decimal(0)), Decimal(_MOST)))
        except InvalidOperation:
            return 1


def limits_of(limits: Any, at_a_time: Any, job_name: str) -> Any:
    """Return the limits of a job; ``at_a_time`` stands for one of its own."""
    if isinstance(limits, Iterable):
        limits = tuple(limits)
    elif isinstance(limits, Limit):
        limits = (limits,)
    if at_a_time is None or not isinstance(limits, tuple):
        return limits
    return (*limits, Limit(job_name, at_a_time=at_a_time))


def limit_problems(limits: Any) -> list[str]:
    """Return what is wrong with a job's limits."""
    if not isinstance(limits, tuple) or not all(isinstance(limit, Limit) for limit in limits):
        return [f"limits must be a list of Limit, not {limits!r}."]
    names = [limit.name for limit in limits]
    return [f"it has the limit {name!r} twice." for name in names if names.count(name) > 1][:1]


def _problems(limit: Limit) -> list[str]:
    name, problems = limit.name, []
    is_name = isinstance(name, str) and 1 <= len(name) <= _LONGEST_NAME and name.isprintable()
    if not is_name or "/" in name:
        problems.append(
            f"a name must be text of 1 to {_LONGEST_NAME} characters without '/', not {name!r}."
        )
    numbers = {option: getattr(limit, option) for option in ("at_a_time", *_PERIODS)}
    given = {option: number for option, number in numbers.items() if number is not None}
    problems += [
        f"{option} must be a whole number from 0, not {number!r}."
        for option, number in given.items()
        if type(number) is not int or not 0 <= number <= _MOST
    ]
    if not given or len(given.keys() & _PERIODS.keys()) > 1:
        problems.append(f"give at_a_time, one of {', '.join(_PERIODS)}, or both.")
    if not isinstance(limit.by, tuple) or not all(isinstance(part, str) for part in limit.by):
        problems.append(f"by must be the name of an argument, or several, not {limit.by!r}.")
    cost = limit.cost
    if not isinstance(cost, str) and (type(cost) is not int or not 0 <= cost <= _MOST):
        problems.append(f"cost must be a whole number or the name of an argument, not {cost!r}.")
    return problems
