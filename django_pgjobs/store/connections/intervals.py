"""Read intervals in any ``IntervalStyle``. psycopg can only read the default one.

Changing the setting instead would affect the project's own queries, and wouldn't last in a pooler.
"""

from __future__ import annotations

import re
from datetime import timedelta
from typing import Final

from psycopg import DataError
from psycopg.abc import Buffer
from psycopg.adapt import Loader

#: The seconds in a year, month, day, hour, minute and second, as psycopg counts them.
_SECONDS: Final = (365 * 86400, 30 * 86400, 86400, 3600, 60, 1)

#: A number, which may have a sign and a fraction.
_N: Final = r"([-+]?[\d.]+)"
_CLOCK: Final = rf"(?:{_N}:(\d+):([\d.]+))?"
_DATE: Final = rf"(?:{_N} years? ?)?(?:{_N} mons? ?)?(?:{_N} days? ?)?"

#: For each style, a pattern for the six fields, and whether an unsigned field inherits the sign
#: of the field before it.
_STYLES: Final = (
    (re.compile(_DATE + _CLOCK), True),  # postgres
    (re.compile(rf"(?:{_N}-(\d+) ?)?(?:{_N} )?{_CLOCK}|0"), True),  # sql_standard
    (re.compile(rf"P(?:{_N}Y)?(?:{_N}M)?(?:{_N}D)?T?(?:{_N}H)?(?:{_N}M)?(?:{_N}S)?"), False),
    (re.compile(rf"@ {_DATE}(?:{_N} hours? ?)?(?:{_N} mins? ?)?(?:{_N} secs?)?|@ 0"), False),
)


class IntervalLoader(Loader):
    """Loads the text of an interval."""

    def load(self, data: Buffer) -> timedelta:
        """As in psycopg."""
        text = bytes(data).decode()
        for pattern, carries_sign in _STYLES:
            if match := pattern.fullmatch(text.removesuffix(" ago")):
                total = _sum_fields(match.groups(), carries_sign=carries_sign)
                return -total if text.endswith(" ago") else total
        raise DataError(f"can't parse interval {text!r}")


def _sum_fields(fields: tuple[str | None, ...], *, carries_sign: bool) -> timedelta:
    total = timedelta(0)
    sign = 1
    for field, seconds in zip(fields, _SECONDS, strict=True):
        if field is not None:
            if field[0] in "+-" or not carries_sign:
                sign = -1 if field[0] == "-" else 1
            total += timedelta(seconds=sign * abs(float(field)) * seconds)
    return total
