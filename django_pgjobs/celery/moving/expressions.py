"""Convert Celery's crontab schedules to cron expressions."""

from __future__ import annotations

from collections.abc import Collection
from itertools import groupby
from typing import Final, Protocol

from ...exceptions import InvalidSchedule

_DAYS_OF_MONTH: Final = range(1, 32)
_DAYS_OF_WEEK: Final = range(7)
_WEEK: Final = 7

#: Fewer values than this are clearer as a list than as a step.
_FEWEST_STEPS: Final = 3


class Crontab(Protocol):
    """A Celery crontab, with the set of values of each field."""

    minute: Collection[int]
    hour: Collection[int]
    day_of_month: Collection[int]
    month_of_year: Collection[int]
    day_of_week: Collection[int]


def expression_of(crontab: Crontab) -> str:
    """Return the cron expression that is equivalent to a Celery crontab.

    If both the day of the month and the day of the week are restricted, Celery requires both to
    match, but cron only one. Whole weeks of a month can still be expressed: ``1#2`` is the second
    Monday.

    Raises:
        InvalidSchedule: There is no equivalent expression.
    """
    days, weekdays = set(crontab.day_of_month), set(crontab.day_of_week)
    day, weekday = _field(days, _DAYS_OF_MONTH), _field(weekdays, _DAYS_OF_WEEK)
    if "*" not in {day, weekday}:
        weeks = {(number - 1) // _WEEK + 1 for number in days}
        if days != {number for number in _DAYS_OF_MONTH if (number - 1) // _WEEK + 1 in weeks}:
            raise InvalidSchedule(
                f"It restricts both the day of the month ({day}) and the day of the week "
                f"({weekday}). Celery requires both to match, but cron only one. Keep one in the "
                "schedule, and check the other in the job."
            )
        day = "*"
        weekday = ",".join(f"{one}#{week}" for week in sorted(weeks) for one in sorted(weekdays))
    minute, hour = _field(crontab.minute, range(60)), _field(crontab.hour, range(24))
    return f"{minute} {hour} {day} {_field(crontab.month_of_year, range(1, 13))} {weekday}"


def _field(values: Collection[int], possible: range) -> str:
    """Format a field's values in the shortest conventional form."""
    given = sorted(values)
    if given == list(possible):
        return "*"
    if len(given) >= _FEWEST_STEPS:
        step = given[1] - given[0]
        if step > 1 and given == list(possible[::step]):
            return f"*/{step}"
    runs = groupby(enumerate(given), key=lambda pair: pair[1] - pair[0])
    spans = [[value for _, value in run] for _, run in runs]
    return ",".join(f"{one[0]}-{one[-1]}" if len(one) > 1 else f"{one[0]}" for one in spans)
