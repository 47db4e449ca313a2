"""Circuit breakers and retry budgets, as a job declares them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from typing import Any, Final

from ...exceptions import InvalidHandler
from .keys import names_of, plain, shared_key

#: Outcomes are kept for so long.
LONGEST_PERIOD: Final = timedelta(hours=1)

_MOST: Final = 1_000_000
_LONGEST_NAME: Final = 200


@dataclass(frozen=True, slots=True)
class Breaker:
    """A circuit breaker: ``@job(breaker=Breaker("sendgrid", failure_ratio=0.8))``.

    Shared by all workers and by all jobs that name it. It opens when many of their attempts have
    failed of late; while it is open none of these jobs is claimed. After ``cooldown`` it lets some
    through as probes: when they succeed it closes, when one fails it opens again. Until it closes
    a failure costs no attempt, unless the job has only one. Errors that cannot succeed twice do
    not count: they are no sign of an outage.

    Attributes:
        name: of the service that may fail, 1 to 200 characters; without ``/`` if it has keys.
        by: name of an argument, or several: each value of theirs has the breaker for itself.
        per_tenant: each tenant has the breaker for itself.
        failure_ratio: failures among all outcomes, above 0 and at most 1, at which it opens.
        minimum: outcomes below which the ratio means nothing.
        period: how far back outcomes count, up to an hour.
        cooldown: how long it stays open before it tries again.
        probes: how many jobs it lets through, and how many must succeed before it closes.

    Raises:
        InvalidHandler: a value is invalid.

    See: Michael Nygard, "Release It!", 2007, on circuit breakers.
    """

    name: str
    _: KW_ONLY
    by: str | Sequence[str] = ()
    per_tenant: bool = False
    failure_ratio: float = 0.5
    minimum: int = 10
    period: timedelta = timedelta(minutes=1)
    cooldown: timedelta = timedelta(seconds=30)
    probes: int = 1

    def __post_init__(self) -> None:
        object.__setattr__(self, "name", plain(self.name))
        object.__setattr__(self, "by", names_of(self.by))
        for problem in _problems(self):
            raise InvalidHandler(f"Breaker: {problem}")

    @property
    def has_keys(self) -> bool:
        """Whether not all its jobs share it."""
        return bool(self.by) or self.per_tenant

    def name_for(self, tenant_id: int, arguments: Mapping[str, Any]) -> str:
        """Return the name of the breaker that a job shares with others of its key.

        Args:
            tenant_id: of the job.
            arguments: of the job, encoded.
        """
        key = shared_key(arguments, self.by, tenant_id=tenant_id if self.per_tenant else None)
        return f"{self.name}/{key}"


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryBudget:
    """A limit of the share of retries: ``@job(retry_budget=RetryBudget(ratio=0.2))``.

    Retries beyond the budget are delayed, and the longer the more there are: none is lost. So a
    job that mostly fails does not keep workers and the service it calls busy with retries.

    Attributes:
        ratio: retries for each success, above 0.
        minimum: retries in a period that are always in the budget.
        period: how far back successes and retries count, up to an hour.

    Raises:
        InvalidHandler: a value is invalid.
    """

    ratio: float = 0.2
    minimum: int = 10
    period: timedelta = timedelta(minutes=1)

    def __post_init__(self) -> None:
        problems = _period_problems(self.period) + _count_problems("minimum", self.minimum)
        if not _is_number(self.ratio) or not 0 < self.ratio <= _MOST:
            problems.append(f"ratio must be a number above 0, not {self.ratio!r}.")
        for problem in problems:
            raise InvalidHandler(f"RetryBudget: {problem}")

    def spread(self, *, successes: int, retries: int) -> timedelta:
        """Return the longest extra delay of a retry; zero within the budget.

        Retries that come twice as often as allowed are spread over a period, three times over
        two periods, and so on, up to an hour.

        Args:
            successes: in the last period.
            retries: in the last period, this one included.
        """
        allowed = max(self.minimum, self.ratio * successes)
        return min(max(retries / allowed - 1, 0.0) * self.period, LONGEST_PERIOD)


def names_clash(first: Breaker, second: Breaker) -> bool:
    """Return whether a key of one breaker, named ``NAME/KEY``, could get the other's name."""
    return any(
        keyed.has_keys and other.name.startswith(f"{keyed.name}/")
        for keyed, other in ((first, second), (second, first))
    )


def breaker_of(value: Any) -> Any:
    """Return a declared breaker; a name becomes one with the default values."""
    return Breaker(value) if isinstance(value, str) else value


def budget_of(value: Any) -> Any:
    """Return a declared retry budget; a number becomes one with that ratio."""
    return RetryBudget(ratio=value) if _is_number(value) else value


def guard_problems(breaker: Any, budget: Any) -> list[str]:
    """Return the problems of a job's breaker and retry budget."""
    problems = []
    if breaker is not None and not isinstance(breaker, Breaker):
        problems.append(f"breaker must be a name or a Breaker, not {breaker!r}.")
    if budget is not None and not isinstance(budget, RetryBudget):
        problems.append(f"retry_budget must be a number or a RetryBudget, not {budget!r}.")
    return problems


def _problems(breaker: Breaker) -> list[str]:
    problems = _period_problems(breaker.period)
    name = breaker.name
    is_name = isinstance(name, str) and 1 <= len(name) <= _LONGEST_NAME and name.isprintable()
    if not is_name:
        problems.append(f"name must be text of 1 to {_LONGEST_NAME} characters, not {name!r}.")
    elif breaker.has_keys and "/" in name:
        problems.append(f"with by or per_tenant, name must be without '/', not {name!r}.")
    if not isinstance(breaker.by, tuple) or not all(isinstance(one, str) for one in breaker.by):
        problems.append(f"by must be the name of an argument, or several, not {breaker.by!r}.")
    if not _is_number(breaker.failure_ratio) or not 0 < breaker.failure_ratio <= 1:
        problems.append(
            f"failure_ratio must be above 0 and at most 1, not {breaker.failure_ratio!r}."
        )
    cooldown = breaker.cooldown
    if not isinstance(cooldown, timedelta) or not timedelta(0) < cooldown <= timedelta(days=1):
        problems.append(f"cooldown must be above 0 and at most a day, not {cooldown!r}.")
    problems += _count_problems("minimum", breaker.minimum)
    return problems + _count_problems("probes", breaker.probes)


def _period_problems(period: object) -> list[str]:
    if isinstance(period, timedelta) and timedelta(seconds=1) <= period <= LONGEST_PERIOD:
        return []
    return [f"period must be a timedelta of a second to an hour, not {period!r}."]


def _count_problems(name: str, count: object) -> list[str]:
    if type(count) is int and 1 <= count <= _MOST:
        return []
    return [f"{name} must be a whole number from 1, not {count!r}."]


def _is_number(value: object) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool)
