"""The condition that a job has an argument with a value that the user has searched for.

The typed text can mean several values: ``7`` is a number or a string, and a date has several
spellings. Each is looked for, in all three ways in which arguments are stored. For ``order_id=7``:

- A ``@job`` has the jsonb payload ``{"order_id": 7}``, which is searched with an SQL/JSON path. A
  value of a type that JSON lacks is stored under a *type marker*, as in ``{"$uuid": "…"}``, so the
  path also looks below those markers.
- One of Django's tasks has it under "args" or "kwargs", and is searched in the same way.
- A Celery task has it as JSON inside a string, the *body*, which is searched with a regular
  expression. The body is ``[args, kwargs, embed]``, such as ``[[], {"order_id": 7}, {…}]``.

Throughout, ``names`` is a parameter followed by the keys below it: ``["user", "id"]`` for the
search ``user.id=7``. If it is empty, any argument may have the value.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

from django.db.models import BooleanField, F, Func, Q, Value
from django.db.models.fields.json import KeyTextTransform
from django.db.models.lookups import Regex
from django.utils import timezone

from ...arguments.codec import ARRAY_TAGS, INT_KEYS, NOTED, TUPLE, TYPED
from ...arguments.payloads import stored_forms
from ...arguments.task_arguments import ARGS, KWARGS
from ...definitions.django_tasks import DjangoTaskDefinition
from ...definitions.registry import registry
from ...parsing import ParseError, parse_date, parse_datetime, parse_time
from ...schema.job_meta import TASK_ID
from ..common.base import is_storable

#: The types that a payload stores as text, such as ``{"$uuid": "…"}``.
_TYPES_STORED_AS_TEXT: Final = ("uuid", "decimal", "date", "datetime", "time")

_CONSTANTS: Final = {"true": True, "false": False, "none": None, "null": None}

_JSON_STRING: Final = r'"(?:[^"\\]|\\.)*"'

#: Any JSON text that ends outside a string.
_ANY_JSON: Final = rf'(?:[^"]|{_JSON_STRING})*'

#: To find a Celery task's positional argument, the pattern skips the arguments before it. It can
#: skip lists and dicts that are nested up to this deep.
_MAX_NESTING: Final = 3

#: Celery's "embed" object, which follows a task's own arguments. It holds the arguments of the
#: other tasks in a chain, which must not match.
_EMBED: Final = r'\{"callbacks":'

#: kombu's wrapper around a date, a decimal or a UUID.
_KOMBU_WRAPPER: Final = r'(?:\{"__type__": ?"\w+", ?"__value__": ?(?:\{"hex": ?)?)?'


def has_argument(names: Sequence[str], text: str) -> Q:
    """Return the condition that the argument ``names`` has a value that ``text`` can mean."""
    values = _possible_values(text)
    datetime_prefixes = list(_aware_datetime_prefixes(text))
    condition = _has_celery_argument(names, values, datetime_prefixes)
    # Each is a path at which the argument may be stored, and the condition for the jobs that store
    # it there. An empty condition means any job.
    locations = [(path, Q()) for path in _job_paths(names)]
    locations += _django_task_paths(names)
    for path, is_stored_there in locations:
        comparisons = dict.fromkeys(_filter_comparisons(values, datetime_prefixes, path))
        matches = " || ".join(comparisons)
        if names:
            # Also look among the items of a tuple or a set, which are stored under a type marker.
            matches += "".join(f' || exists(@."{marker}" ? ({matches}))' for marker in ARRAY_TAGS)
        # For example: $."order_id" ? (@ == 7 || @ == "7" || …)
        condition |= is_stored_there & _payload_matches(f"{path} ? ({matches})")
    return condition


def _django_task_paths(names: Sequence[str]) -> Iterator[tuple[str, Q]]:
    """Yield where Django's tasks store an argument, with the condition for those tasks."""
    if not names:
        return
    parameter, *keys = names
    below = "".join(f".{json.dumps(key)}" for key in keys)
    # Passed by keyword. Leave out the jobs that have an ordinary parameter named "kwargs". Any
    # other job, even an unknown one, may be a task that this process hasn't imported.
    jobs_with_own_kwargs = [
        job_name
        for job in registry
        if KWARGS in job.signature.parameters and not isinstance(job, DjangoTaskDefinition)
        for job_name in job.names
    ]
    yield f"$.{KWARGS}.{json.dumps(parameter)}{below}", ~Q(job_name__in=jobs_with_own_kwargs)
    # Passed by position.
    for position, is_such_task in _find_positions(parameter, is_celery=False).items():
        # A schedule may have stored the arguments as a tuple, under its type marker.
        for args in (ARGS, f"{ARGS}.{json.dumps(TUPLE)}"):
            yield f"$.{args}[{position}]{below}", is_such_task


def _find_positions(name: str, *, is_celery: bool) -> dict[int, Q]:
    """Map each position at which tasks have this parameter to the condition for those tasks.

    With the tasks ``a(x)`` and ``b(y, x)``, the result for "x" maps 0 to the jobs named "a", and 1
    to those named "b". ``is_celery`` chooses between Celery's tasks and Django's.
    """
    positions: dict[int, Q] = {}
    for job in registry:
        # ``is_foreign`` marks the definition of a Celery task.
        if job.is_foreign == is_celery and name in (parameters := job.task_parameters):
            position = parameters.index(name)
            # A Django task that was sent to another backend has that alias in its job's name.
            is_task = Q(job_name=job.name) | Q(job_name__startswith=f"{job.name}@")
            positions[position] = positions.get(position, Q()) | is_task
    return positions


def _job_paths(names: Sequence[str]) -> list[str]:
    """Return the SQL/JSON paths at which a ``@job`` may store the argument ``names``.

    A number among the names may be a key of a dict with integer keys, and the argument may be an
    object. Both are stored under type markers, which the path has to pass through: ``INT_KEYS``
    for the dict, and ``TYPED``, perhaps followed by ``NOTED``, for the object.
    """
    if not names:
        # Every value in the payload, at any depth.
        return ["strict $.**"]
    through_int_keys = []
    for name in names:
        if name.isdecimal():
            through_int_keys.append(INT_KEYS)
        through_int_keys.append(name)
    paths = (
        names,
        through_int_keys,
        [names[0], TYPED, *names[1:]],
        [names[0], TYPED, NOTED, *names[1:]],
    )
    return sorted({".".join(["$", *map(json.dumps, keys)]) for keys in paths})


def _payload_matches(query: str) -> Q:
    """Return the condition that the SQL/JSON path ``query`` finds something in the payload."""
    return Q(
        Func(
            F("payload"),
            Value(query),
            template="(%(expressions)s::jsonpath)",
            arg_joiner=" @? ",
            output_field=BooleanField(),
        )
    )


def _possible_values(text: str) -> list[Any]:
    """Return the JSON values that ``text`` may mean."""
    values = [form for form in stored_forms(text) if not isinstance(form, dict)]
    if text.lower() in _CONSTANTS:
        values.append(_CONSTANTS[text.lower()])
    with suppress(ValueError):
        uuid = UUID(text)
        values += [str(uuid), str(uuid).upper(), uuid.hex, uuid.hex.upper()]
    return [*values, *_stored_dates_and_times(text)]


def _filter_comparisons(values: list[Any], prefixes: list[str], path: str) -> Iterator[str]:
    """Yield the comparisons of an SQL/JSON filter, in which ``@`` is the value at ``path``.

    Each compares with one of ``values``, or checks for one of ``prefixes``. They are written as
    JSON literals, which are valid there.
    """
    numbers = [value for value in values if type(value) in {int, float}]
    operands = ["@"]
    # The recursive path reaches the text inside {"$uuid": …} by itself.
    is_recursive = path.endswith("**")
    if not is_recursive:
        operands += [f'@."${name}"' for name in _TYPES_STORED_AS_TEXT]
    for operand in operands:
        yield from (f"{operand} == {json.dumps(value)}" for value in values)
        yield from (f"{operand} starts with {json.dumps(start)}" for start in prefixes)
    # A decimal is stored as text, so also compare it as a number: 1.5 must find "1.50".
    if not is_recursive:
        yield from (f'@."$decimal".double() == {json.dumps(number)}' for number in numbers)


def _stored_dates_and_times(text: str) -> Iterator[str]:
    """Yield the stored form of a date, a time of day or a naive datetime."""
    with suppress(ParseError):
        yield parse_date(text).isoformat()
    if ":" in text:
        with suppress(ParseError):
            yield parse_time(text).isoformat()
    if instant := _read_datetime(text):
        yield instant.replace(tzinfo=None).isoformat()


def _aware_datetime_prefixes(text: str) -> Iterator[str]:
    """Yield the prefixes that an aware datetime has when stored in each likely time zone."""
    if instant := _read_datetime(text):
        for zone in (instant.tzinfo, UTC, timezone.get_current_timezone()):
            yield instant.astimezone(zone).isoformat()


def _read_datetime(text: str) -> datetime | None:
    """Return the datetime that ``text`` spells, or None if it isn't one."""
    with suppress(ParseError):
        if ":" in text and is_storable(instant := parse_datetime(text)):
            return instant
    return None


def _has_celery_argument(
    names: Sequence[str], values: Iterable[Any], prefixes: Iterable[str]
) -> Q:
    """Return the condition that a Celery task has one of these values, alone or in a list.

    A task's arguments are JSON inside a string. They are matched with a regular expression,
    because a cast to jsonb would fail the whole search on one message with NaN or a NUL character.

    Args:
        names: A parameter and the keys below it, or none for any argument.
        values: Whole values.
        prefixes: The beginnings of strings.
    """
    # A string that starts with a prefix is the prefix without its closing quote, and any rest.
    forms = [re.escape(json.dumps(value)) for value in values]
    forms += [re.escape(json.dumps(start)[:-1]) + '[^"]*"' for start in prefixes]
    keys = [f"{re.escape(json.dumps(name))}: ?" for name in names]
    # From the start of a dict to one of its own keys.
    into_dict = rf'\{{(?:[^"{{}}]|{_JSON_STRING})*'
    # Optionally, from the start of a list to one of its items.
    in_list = rf'(?:\[(?:(?:[^]"[]|{_JSON_STRING})*, ?)?)?'
    # One of the values, complete, and before the "embed" object.
    value = rf"(?:{'|'.join(forms)})[],}}].*{_EMBED}"
    # From the start of a body, which is a list, to any point outside a string.
    anywhere = rf"^(?=\[){_ANY_JSON}"
    if not names:
        # A value follows a bracket, a comma or a colon.
        return _has_body(rf"{anywhere}(?:[[,:] ?){value}")
    # What follows the parameter: the keys below it, and then the value.
    below = "".join(into_dict + key for key in keys[1:]) + in_list + _KOMBU_WRAPPER + value
    # The parameter was passed either by keyword, or at its position in the task's signature.
    condition = _has_body(f"{anywhere}{keys[0]}{below}")
    for position, is_such_task in _find_positions(names[0], is_celery=True).items():
        earlier_arguments = rf"^\[\[(?:{_any_argument_pattern()}, ?){{{position}}}"
        condition |= is_such_task & _has_body(earlier_arguments + below)
    return condition


def _any_argument_pattern() -> str:
    """Return a pattern for any one JSON value: a number or constant, a string, a list or a dict.

    A regular expression can't count brackets, so each level of nesting is spelled out.
    """
    nested = ""
    for _level in range(_MAX_NESTING):
        nested = rf'|[[{{](?:[^][{{}}"]|{_JSON_STRING}{nested})*[]}}]'
    return rf'(?:[^][{{}}",]+|{_JSON_STRING}{nested})'


def _has_body(pattern: str) -> Q:
    """Return the condition that a job is a Celery task whose body matches ``pattern``."""
    return Q(Regex(KeyTextTransform("body", "payload"), pattern), meta__has_key=TASK_ID)
