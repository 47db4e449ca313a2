"""The search terms that no index covers, each with its condition on a job's row.

``search.parse`` builds the classes at the top. Most of the rest looks for an argument's value,
which is stored in one of three ways. For a call with ``order_id=7``:

- A ``@job`` has the jsonb payload ``{"order_id": 7}``, which is searched with an SQL/JSON path. A
  value of a type that JSON lacks is stored under a *type marker*, as in ``{"$uuid": "…"}``, so the
  path also looks below those markers.
- One of Django's tasks has it under "args" or "kwargs", and is searched in the same way.
- A Celery task has it as JSON inside a string, the *body*, which is searched with a regular
  expression. The body is ``[args, kwargs, embed]``, such as ``[[], {"order_id": 7}, {…}]``.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final, Protocol
from uuid import UUID

from django.db.models import BooleanField, Exists, F, Func, Model, OuterRef, Q, TextField, Value
from django.db.models.fields.json import KeyTextTransform
from django.db.models.functions import Concat
from django.db.models.lookups import IRegex, Regex
from django.utils import timezone

from ...definitions.arguments.codec import ARRAY_TAGS, INT_KEYS, NOTED, TUPLE, TYPED
from ...definitions.arguments.payloads import stored_forms
from ...definitions.arguments.task_arguments import ARGS, KWARGS
from ...definitions.django_tasks import DjangoTaskDefinition
from ...definitions.registry import registry
from ...models import CompletedJob, JobAttempt
from ...parsing import ParseError, parse_date, parse_datetime, parse_time
from ...schema.job_meta import SCHEDULE, TASK_ID
from ...store.history import CLOCK_SKEW
from ...translation import gettext as _
from ..common.base import is_storable
from ..common.columns import format_local_time

#: The characters of an error that are compared. Its start is enough to identify it.
_MAX_ERROR_LENGTH: Final = 200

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
_WRAPPER: Final = r'(?:\{"__type__": ?"\w+", ?"__value__": ?(?:\{"hex": ?)?)?'


class Term(Protocol):
    """A part of a search. ``str()`` tells the user how it was understood."""

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        """Return the condition, which uses private columns only with ``shows_payloads``."""
        ...


@dataclass(frozen=True, slots=True)
class Text:
    """Part of a job's name or of an error, or a whole value such as an argument or a tag."""

    text: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = (
            Q(job_name__icontains=self.text) | Q(queue_name=self.text) | Q(group_key=self.text)
        )
        if model is CompletedJob:
            condition |= Q(fingerprint=self.text)
        if shows_payloads:
            condition |= Q(idempotency_key=self.text) | Q(meta__tags__contains=[self.text])
            condition |= _has_value((), self.text) | has_task_id(self.text)
        return condition | Error(self.text).condition(model, shows_payloads=shows_payloads)

    def __str__(self) -> str:
        return _("“%(text)s” in the job name or an error, or as a whole value") % {
            "text": self.text
        }


@dataclass(frozen=True, slots=True)
class Error:
    """Part of ``Class: message``, from any attempt of the job."""

    text: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        text = self.text.removesuffix("…").removesuffix("...") or self.text
        # A search field drops line breaks or turns them into spaces.
        pattern = r"\s*".join(map(re.escape, text[:_MAX_ERROR_LENGTH].split()))
        # Match whole numbers only, so that a search for "order 12" doesn't find "order 123".
        if text[:1].isdecimal():
            pattern = f"(?<![0-9]){pattern}"
        if self.text[-1:].isdecimal() and len(text) <= _MAX_ERROR_LENGTH:
            pattern += "(?![0-9])"
        whole = Concat("error_class", Value(": "), "error_message", output_field=TextField())
        matches = Q(IRegex(whole if shows_payloads else F("error_class"), pattern))
        # The time prunes partitions. It also keeps the planner from hashing all attempts at once.
        attempts = JobAttempt.objects.filter(
            matches, job_id=OuterRef("pk"), finished_at__gt=OuterRef("created_at") - CLOCK_SKEW
        )
        # A finished job has its last error in its own row, so most jobs need no lookup.
        if model is CompletedJob:
            return matches | (Q(claims__gt=1) & Q(Exists(attempts)))
        return Q(claims__gt=0) & Q(Exists(attempts))

    def __str__(self) -> str:
        return _("“%(text)s” in an error") % {"text": self.text}


@dataclass(frozen=True, slots=True)
class Argument:
    """An argument's value, or one item of a list. Dots in the name lead into a dict.

    ``column`` is a column of the same name, which ``queue=email`` may mean as well.
    """

    name: str
    value: str
    column: tuple[str, Any] | None = None

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = Q(self.column) if self.column else Q(pk__in=[])
        if not shows_payloads:
            return condition
        if self.name == "task_id":
            condition |= has_task_id(self.value)
        return condition | _has_value(self.name.split("."), self.value)

    def __str__(self) -> str:
        return _("the argument %(name)s with the value “%(value)s”") % {
            "name": self.name,
            "value": self.value,
        }


@dataclass(frozen=True, slots=True)
class Tag:
    """One of the job's tags."""

    name: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        return Q(meta__tags__contains=[self.name]) if shows_payloads else Q(pk__in=[])

    def __str__(self) -> str:
        return f"tag:{self.name}"


@dataclass(frozen=True, slots=True)
class ScheduleName:
    """The name of the schedule that enqueued the job."""

    name: str

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        return Q(meta__contains={SCHEDULE: self.name})

    def __str__(self) -> str:
        return f"schedule:{self.name}"


@dataclass(frozen=True, slots=True)
class Time:
    """A second, minute or day in which something happened to the job, or an argument's value."""

    text: str
    start: datetime
    length: timedelta

    def condition(self, model: type[Model], *, shows_payloads: bool) -> Q:
        condition = _has_value((), self.text) if shows_payloads else Q()
        finished = ["completed_at"] if model is CompletedJob else []
        for column in ("created_at", "scheduled_at", "locked_at", *finished):
            condition |= Q(
                **{f"{column}__gte": self.start, f"{column}__lt": self.start + self.length}
            )
        return condition

    def __str__(self) -> str:
        return _("enqueued, due, started or finished between %(start)s and %(end)s (%(zone)s)") % {
            "start": format_local_time(self.start),
            "end": format_local_time(self.start + self.length),
            "zone": timezone.get_current_timezone_name(),
        }


def _has_value(names: Sequence[str], text: str) -> Q:
    """Return the condition that the argument at the path ``names`` has the value ``text``.

    If ``names`` is empty, any argument may have the value.
    """
    values = _possible_values(text)
    datetime_prefixes = list(_instant_prefixes(text))
    condition = _has_celery_argument(names, values, datetime_prefixes)
    # Each is a path at which the argument may be stored, and the condition for the jobs that store
    # it there. An empty condition means any job.
    locations = [(path, Q()) for path in _paths(names)]
    locations += _django_task_paths(names)
    for path, is_stored_there in locations:
        tests = " || ".join(dict.fromkeys(_filter_comparisons(values, datetime_prefixes, path)))
        if names:
            # Also look among the items of a tuple or a set, which are stored under a type marker.
            tests += "".join(f' || exists(@."{marker}" ? ({tests}))' for marker in ARRAY_TAGS)
        condition |= is_stored_there & _payload_matches(f"{path} ? ({tests})")
    return condition


def _django_task_paths(names: Sequence[str]) -> Iterator[tuple[str, Q]]:
    """Yield where Django's tasks store an argument, with the condition for those tasks."""
    if not names:
        return
    below = "".join(f".{json.dumps(name)}" for name in names[1:])
    # Leave out the jobs that have an ordinary parameter named "kwargs". Any other job, even an
    # unknown one, may be a task that this process hasn't imported.
    others = [
        job_name
        for job in registry
        if KWARGS in job.signature.parameters and not isinstance(job, DjangoTaskDefinition)
        for job_name in job.names
    ]
    yield f"$.{KWARGS}.{json.dumps(names[0])}{below}", ~Q(job_name__in=others)
    for position, tasks in _find_positions(names[0], is_celery=False).items():
        # A schedule may have stored a tuple.
        for args in (ARGS, f"{ARGS}.{json.dumps(TUPLE)}"):
            yield f"$.{args}[{position}]{below}", tasks


def _find_positions(name: str, *, is_celery: bool) -> dict[int, Q]:
    """Map each position at which tasks have this parameter to the condition for those tasks."""
    positions: dict[int, Q] = {}
    for job in registry:
        # ``is_foreign`` marks the definition of a Celery task.
        if job.is_foreign == is_celery and name in (parameters := job.task_parameters):
            position = parameters.index(name)
            # A Django task that was sent to another backend has that alias in its job's name.
            is_task = Q(job_name=job.name) | Q(job_name__startswith=f"{job.name}@")
            positions[position] = positions.get(position, Q()) | is_task
    return positions


def _paths(names: Sequence[str]) -> list[str]:
    """Return the SQL/JSON paths at which the argument ``names`` may be stored.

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
    return [*values, *_dates(text)]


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


def _dates(text: str) -> Iterator[str]:
    """Yield the stored form of a date, a time of day or a naive datetime."""
    with suppress(ParseError):
        yield parse_date(text).isoformat()
    if ":" in text:
        with suppress(ParseError):
            yield parse_time(text).isoformat()
    for instant in _read_instant(text):
        yield instant.replace(tzinfo=None).isoformat()


def _instant_prefixes(text: str) -> Iterator[str]:
    """Yield the prefixes that an aware datetime has when stored in each likely time zone."""
    for instant in _read_instant(text):
        for zone in (instant.tzinfo, UTC, timezone.get_current_timezone()):
            yield instant.astimezone(zone).isoformat()


def _read_instant(text: str) -> Iterator[datetime]:
    """Yield the datetime that ``text`` spells, or nothing if it isn't one."""
    with suppress(ParseError):
        if ":" in text and is_storable(instant := parse_datetime(text)):
            yield instant


def has_task_id(text: str) -> Q:
    """Return the condition that a job is the Celery task with this id."""
    return Q(meta__contains={TASK_ID: text})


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
    forms = [re.escape(json.dumps(value)) for value in values]
    forms += [re.escape(json.dumps(start)[:-1]) + '[^"]*"' for start in prefixes]
    keys = [f"{re.escape(json.dumps(name))}: ?" for name in names]
    # From the start of a dict to one of its own keys.
    into_dict = rf'\{{(?:[^"{{}}]|{_JSON_STRING})*'
    # Optionally, from the start of a list to one of its items.
    in_list = rf'(?:\[(?:(?:[^]"[]|{_JSON_STRING})*, ?)?)?'
    # One of the values, complete, and before the "embed" object.
    value = rf"(?:{'|'.join(forms)})[],}}].*{_EMBED}"
    if not names:
        return _has_body(rf"^(?=\[){_ANY_JSON}(?:[[,:] ?){value}")
    # What follows the parameter: the keys below it, and then the value.
    below = "".join(into_dict + key for key in keys[1:]) + in_list + _WRAPPER + value
    # The parameter was passed either by keyword, or at its position in the task's signature.
    condition = _has_body(rf"^(?=\[){_ANY_JSON}{keys[0]}{below}")
    for position, tasks in _find_positions(names[0], is_celery=True).items():
        condition |= tasks & _has_body(rf"^\[\[(?:{_argument_pattern()}, ?){{{position}}}{below}")
    return condition


def _argument_pattern() -> str:
    """Return a pattern for one JSON value. A regular expression can't count brackets."""
    nested = ""
    for _level in range(_MAX_NESTING):
        nested = rf'|[[{{](?:[^][{{}}"]|{_JSON_STRING}{nested})*[]}}]'
    return rf'(?:[^][{{}}",]+|{_JSON_STRING}{nested})'


def _has_body(pattern: str) -> Q:
    """Return the condition that a job is a Celery task whose body matches ``pattern``."""
    return Q(Regex(KeyTextTransform("body", "payload"), pattern), meta__has_key=TASK_ID)
