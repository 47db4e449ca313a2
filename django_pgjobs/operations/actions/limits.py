"""Override the numbers of a rate limit or concurrency limit at run time."""

from __future__ import annotations

from typing import Final

from django.db import connections, transaction
from django.db.models import Q

from ...conf import get_settings
from ...definitions.definition import is_text
from ...definitions.registry import registry
from ...exceptions import OperationError
from ...models import Limit
from ...models.internal import LimitUse
from ...parsing import plain
from ...parsing.suggestions import suggest
from ...schema.gate_names import EXHAUSTED
from ...store.gates.admission import declare_limits
from ..access.actors import Actor, require
from ..access.audit import record
from ..all_shards import on_shards_that_accept
from .reasons import check_reason

CHANGE_LIMIT: Final = "django_pgjobs.change_limit"

COLUMNS: Final = {"concurrency": "at_a_time_override", "per_period": "per_period_override"}


@on_shards_that_accept
def override_limit(
    actor: Actor, name: str, reason: str, *, resume: bool = False, **numbers: int | None
) -> None:
    """Set ``concurrency``, ``per_period`` or both. None restores the declared number.

    ``resume`` ends the wait after ``LimitExhausted``, for all keys.
    """
    require(actor, CHANGE_LIMIT)
    check_reason(reason)
    numbers = read_numbers(numbers)
    values = {COLUMNS[option]: number for option, number in numbers.items()}
    limits = Limit.objects.using(get_settings().database)
    with transaction.atomic(using=limits.db):
        store_declared_limit(name)
        if not (is_text(name, 255) and limits.filter(pk=name).exists()):
            limit_names = {
                *limits.values_list("pk", flat=True),
                *(limit.name for limit in registry.limits()),
            }
            raise OperationError(
                f"There is no limit {name!r}. {suggest(str(name), sorted(limit_names))}"
            )
        limits.filter(pk=name).update(**values)
        details = {column: str(number) for column, number in values.items()}
        if resume:
            # Delete the rows that record a LimitExhausted, for the limit and all of its keys.
            is_exhaustion = Q(gate=EXHAUSTED + name) | Q(gate__startswith=f"{EXHAUSTED}{name}/")
            LimitUse.objects.using(limits.db).filter(is_exhaustion).delete()
            details["resume"] = "True"
        record(actor, "change limit", name, reason=reason, details=details)


def read_numbers(numbers: dict[str, int | None]) -> dict[str, int | None]:
    """Return the numbers of an override as plain integers, or raise OperationError."""
    numbers = {option: plain(number) for option, number in numbers.items()}
    for option, number in numbers.items():
        if number is not None and not (type(number) is int and 0 <= number < 2**31):
            raise OperationError(f"{option} must be a whole number from 0 up, not {number!r}.")
    return numbers


def store_declared_limit(name: str) -> None:
    """Write a declared limit's row. Workers do so when they start, but none may have yet."""
    limits = Limit.objects.using(get_settings().database)
    declared = [limit for limit in registry.limits() if limit.name == name]
    if declared and not limits.filter(pk=name).exists():
        declare_limits(connections[limits.db], declared)
