"""One reader for each kind of value, shared by Python code, settings, commands and the admin.

The readers accept what people ordinarily type or paste: ``"90"``, ``"1m 30s"`` and ``"0:01:30"``
are the same duration. They never guess, so ambiguous text such as ``"1:30"`` raises
``ParseError``, which says why. Each reader also accepts a value that already has the right type.
"""

from __future__ import annotations

from .datetimes import from_project_time, parse_date, parse_datetime, parse_time, parse_time_zone
from .durations import Duration, convert_durations, parse_duration
from .errors import ParseError, short_repr
from .json_text import parse_json
from .lists import parse_id, parse_ids, parse_list
from .plain_values import from_numpy, make_plain, plain, plain_label
from .retry_after import parse_retry_after
from .scalars import parse_boolean, parse_decimal, parse_integer, parse_size

__all__ = [
    "Duration",
    "ParseError",
    "convert_durations",
    "from_numpy",
    "from_project_time",
    "make_plain",
    "parse_boolean",
    "parse_date",
    "parse_datetime",
    "parse_decimal",
    "parse_duration",
    "parse_id",
    "parse_ids",
    "parse_integer",
    "parse_json",
    "parse_list",
    "parse_retry_after",
    "parse_size",
    "parse_time",
    "parse_time_zone",
    "plain",
    "plain_label",
    "short_repr",
]
