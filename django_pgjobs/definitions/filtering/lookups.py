"""ORM lookups on ``payload`` that take an argument as it was passed, such as a UUID.

``exact``, ``in`` and ``contains`` compare with each form in which the value may be stored. One of
them is always its plain JSON, if it has any, so a filter can also spell out the stored form.

A *form* is one JSON value that may stand for the argument. A UUID, for example, is stored with a
*tag*, as ``{"$uuid": …}``. An *object* (a pydantic model, a dataclass or an enum member) is stored
as ``{"$typed": data}``, or as ``{"$typed": {"$noted": [data, notes]}}`` if it needs extra *notes*.
``keys`` are the parts of a lookup after ``payload``, starting with the argument's name.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from itertools import product
from typing import Any, Final, TypeAlias
from uuid import UUID
from zoneinfo import ZoneInfo

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Field, Model
from django.db.models.fields.json import (
    DataContains,
    JSONExact,
    KeyTransform,
    KeyTransformExact,
    KeyTransformIn,
)
from django.db.models.sql.compiler import SQLCompiler
from django.utils import timezone

from ...arguments.attributes import COLLECTIONS, to_data
from ...arguments.codec import ARRAY_TAGS, INT_KEYS, NOTED, TUPLE, TYPED, Typed, split_tag, to_json
from ...arguments.version_stamps import STAMP_NAME
from ...exceptions import InvalidPayload
from .decorators import reads_arguments
from .order_lookups import ORDER_LOOKUPS
from .presence_lookups import PRESENCE_LOOKUPS, ArgumentIsNull
from .text_lookups import TEXT_LOOKUPS

#: A piece of SQL with its parameters.
Sql: TypeAlias = tuple[str, tuple[Any, ...]]

#: The paths from an argument to its data: for a plain value, an object, and an object with notes.
_PATHS_TO_DATA: Final = ((), (TYPED,), (TYPED, NOTED, "0"))

#: A Decimal also matches equal ones with up to this many decimal places.
_MAX_DECIMAL_PLACES: Final = 20

#: The text of an id, exactly as ``str()`` writes it. "007" is a code, not the number 7.
_INTEGER_TEXT: Final = re.compile("0|-?[1-9][0-9]{0,38}")
_UUID_TEXT: Final = re.compile("[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

_TIMEDELTA: Final = re.compile(r'\{"\$timedelta": \[[-0-9, ]+\]\}')


def add_payload_lookups(model: type[Model]) -> None:
    """Install the lookups on a model's field.

    It stays a plain ``JSONField``, because libraries look a field up by its exact class.
    """
    field: Any = model._meta.get_field("payload")
    for lookup in (PayloadExact, PayloadContains, *PRESENCE_LOOKUPS):
        field.register_lookup(lookup)
    vars(field)["get_transform"] = partial(_get_transform, field)


def _get_transform(field: Any, name: str) -> Any:
    registered = Field.get_transform(field, name)
    return registered or partial(ArgumentTransform, name)


class ArgumentTransform(KeyTransform):
    """An argument, or a part of one."""


for _lookup in (ArgumentIsNull, *ORDER_LOOKUPS, *TEXT_LOOKUPS):
    ArgumentTransform.register_lookup(_lookup)


@ArgumentTransform.register_lookup
class ArgumentExact(KeyTransformExact):
    """``payload__order_id=value``."""

    @reads_arguments
    def as_postgresql(self, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        column, keys = _column_and_keys(self.lhs, compiler)
        if not keys or _is_expression(self.rhs):
            return self.as_sql(compiler, connection)
        return _equals(column, keys, [self.rhs])


@ArgumentTransform.register_lookup
class ArgumentIn(KeyTransformIn):
    """``payload__order_id__in=values``. As in any ``in``, None matches nothing."""

    @reads_arguments
    def as_postgresql(self, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        is_plain = not _is_expression(self.rhs) and not any(map(_is_expression, self.rhs))
        values = [value for value in self.rhs if value is not None] if is_plain else []
        column, keys = _column_and_keys(self.lhs, compiler)
        if not keys or not values:
            return self.as_sql(compiler, connection)
        return _equals(column, keys, values)


class PayloadExact(JSONExact):
    """``payload={…}``: these arguments, and no others."""

    @reads_arguments
    def as_postgresql(self, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        column, keys = _column_and_keys(self.lhs, compiler)
        if keys or not _is_arguments(self.rhs):
            return self.as_sql(compiler, connection)
        sql, params = column
        # Nothing may remain after removing the given arguments and a stamp (version_stamps.py).
        others = f"CASE jsonb_typeof({sql}) WHEN 'object' THEN {sql} - %s::text[] END = '{{}}'"
        has_no_others = others, (*params, *params, [*self.rhs, STAMP_NAME])
        equal = [_equals(column, [name], [value]) for name, value in self.rhs.items()]
        return _or_false(_join("AND", [has_no_others, *equal]))


class PayloadContains(DataContains):
    """``payload__contains={…}``, and ``payload__order_ids__contains=[…]``."""

    @reads_arguments
    def as_postgresql(self, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        column, keys = _column_and_keys(self.lhs, compiler)
        if keys and not _is_expression(self.rhs) and self.rhs is not None:
            return _part_contains(column, keys, self.rhs)
        if not keys and _is_arguments(self.rhs):
            return _join(
                "AND", [_argument_contains(column, *argument) for argument in self.rhs.items()]
            )
        return super().as_postgresql(compiler, connection)


def _is_expression(value: object) -> bool:
    return hasattr(value, "resolve_expression")


def _is_arguments(value: Any) -> bool:
    return isinstance(value, Mapping) and {type(name) for name in value} == {str}


def _column_and_keys(expression: Any, compiler: SQLCompiler) -> tuple[Sql, list[str]]:
    """Return the column of a lookup's left side, and the keys that follow it.

    There are no keys if Django has moved that side into a subquery, as it does beside a window.
    """
    keys: list[str] = []
    while isinstance(expression, ArgumentTransform):
        keys.insert(0, expression.key_name)
        expression = expression.lhs
    sql, params = compiler.compile(expression)
    return (sql, tuple(params)), keys


def _equals(column: Sql, keys: Sequence[str], values: Sequence[Any]) -> Sql:
    """Return the condition that the value at ``keys`` equals one of ``values``, in any form."""
    forms = [form for value in values for form in _stored_forms(value, keys[0])]
    if len(keys) > 1:
        return _compare(_value_at(column, _possible_paths(keys)), "=", forms)
    typed = [{TYPED: form} for form in forms]
    matches = _compare(_value_at(column, [keys]), "=", forms + typed)
    if all(to_data(value) == value for value in values):
        # Only objects have notes, and none of the values is an object. So skip the search below,
        # which an index on the argument couldn't serve.
        return matches
    noted = _compare(_value_at(column, [[*keys, *_PATHS_TO_DATA[-1]]]), "=", forms)
    return _join("OR", [matches, _or_false(noted)])


def _argument_contains(column: Sql, name: str, value: Any) -> Sql:
    """Return the condition that the argument ``name`` contains ``value``, in any form."""
    forms = [
        {name: stored}
        for form in _stored_forms(value, name)
        for stored in (form, {TYPED: form}, {TYPED: {NOTED: [form]}})
    ]
    argument = _value_at(column, [[name]])
    return _join(
        "AND", [_compare(column, "@>", forms), *_timedelta_conditions(argument, name, value)]
    )


def _part_contains(column: Sql, keys: Sequence[str], value: Any) -> Sql:
    """Return the condition that the value at ``keys`` contains ``value``, in any form."""
    forms = _stored_forms(value, keys[0])
    if isinstance(value, COLLECTIONS):
        members = _stored_forms(list(value), keys[0])
    else:
        # PostgreSQL finds a single number or string in an array. A UUID must be found there too.
        members = [] if isinstance(value, Mapping) else [[form] for form in forms]
    # The stored collection may be a list, or a tagged tuple or set.
    forms += members + [{tag: items} for tag in ARRAY_TAGS for items in members]
    conditions = [_compare(_value_at(column, _possible_paths(keys)), "@>", forms)]
    # Also look inside an object's data. With more keys, _possible_paths() already covers that.
    if len(keys) == 1:
        typed = [_value_at(column, [[*keys, *path]]) for path in _PATHS_TO_DATA[1:]]
        conditions += [_or_false(_compare(data, "@>", forms)) for data in typed]
    durations = _timedelta_conditions(_value_at(column, _possible_paths(keys)), keys[0], value)
    return _join("AND", [_join("OR", conditions), *durations])


def _timedelta_conditions(part: Sql, name: str, value: Any) -> list[Sql]:
    """Return a condition for the exact text of each timedelta in a value.

    A timedelta is stored as ``[days, seconds, microseconds]``, and jsonb containment ignores the
    order of an array. So without these conditions, one day would match one second.
    """
    if _plain_json(value):
        return []
    sql, params = part
    durations = _TIMEDELTA.findall(json.dumps(_encode(value, name)))
    return [(f"strpos({sql}::text, %s) > 0", (*params, text)) for text in durations]


def _stored_forms(value: Any, name: str) -> list[Any]:
    """Return the JSON values that may stand for a value.

    Raises:
        InvalidPayload: it has none, as for a model instance.
    """
    forms = _plain_json(value)
    try:
        encoded = [_encode(equal, name) for equal in (value, *_equal_values(value))]
    except InvalidPayload:
        if not forms:
            raise
        return forms
    return forms + encoded


def _plain_json(value: Any) -> list[Any]:
    """Return what Django alone would compare with, if it can serialize the value."""
    with suppress(TypeError, ValueError):
        return [json.loads(json.dumps(value, allow_nan=False))]
    return []


def _encode(value: Any, name: str) -> Any:
    _tag, data = split_tag(to_json(Typed(to_data(value)), (name,)))
    return data


def _equal_values(value: Any) -> Iterator[Any]:
    """Yield equal values that are stored differently, such as 12.5 and 12.50."""
    if (other := _other_form_of_id(value)) is not None:
        yield other
    elif type(value) is list and value:
        others = [_other_form_of_id(member) for member in value]
        if None not in others:
            yield others
    elif (
        isinstance(value, Decimal)
        and value.is_finite()
        and abs(value.adjusted()) < 2 * _MAX_DECIMAL_PLACES
    ):
        rounded = (Decimal(f"{value:.{places}f}") for places in range(_MAX_DECIMAL_PLACES + 1))
        yield from (number for number in rounded if number == value)
    elif isinstance(value, datetime) and value.tzinfo:
        local = timezone.get_default_timezone(), timezone.get_current_timezone()
        with suppress(OverflowError):
            yield from (value.astimezone(zone) for zone in (UTC, ZoneInfo("UTC"), *local))


def _other_form_of_id(value: Any) -> int | UUID | str | None:
    """Convert an id between its text, as a request has it, and its type, as a model has it."""
    if isinstance(value, str):
        if _INTEGER_TEXT.fullmatch(value):
            return int(value)
        return UUID(value) if _UUID_TEXT.fullmatch(value) else None
    return str(value) if type(value) is int or isinstance(value, UUID) else None


def _possible_paths(keys: Sequence[str]) -> list[list[str]]:
    """Return where the keys may lead in a stored payload. The first path takes them literally."""
    name, *inner = keys
    paths = [[name, *to_data_path] for to_data_path in _PATHS_TO_DATA] if inner else [[name]]
    for key in inner:
        spellings = [[key]]
        # A numeric key may also index a tuple or a dict with integer keys, which each have a tag.
        if re.fullmatch("-?[0-9]+", key):
            spellings += [[TUPLE, key], [INT_KEYS, key]]
        paths = [path + spelling for path, spelling in product(paths, spellings)]
    return paths


def _value_at(column: Sql, paths: Sequence[Sequence[str]]) -> Sql:
    """Return the value at the first of the paths that exists."""
    sql, params = column
    if len(paths[0]) == 1:
        return f"({sql} -> %s::text)", (*params, paths[0][0])
    values = ", ".join(f"{sql} #> %s::text[]" for _path in paths)
    return f"coalesce({values})", tuple(param for path in paths for param in (*params, list(path)))


def _compare(left: Sql, operator: str, forms: Iterable[Any]) -> Sql:
    """Return the condition that ``left`` matches any of ``forms`` under ``operator``."""
    sql, params = left
    texts = list(dict.fromkeys(map(json.dumps, forms)))
    return f"{sql} {operator} ANY (%s::jsonb[])", (*params, texts)


def _or_false(condition: Sql) -> Sql:
    """Make a condition false where it would be NULL."""
    sql, params = condition
    return f"({sql}) IS TRUE", params


def _join(operator: str, conditions: Sequence[Sql]) -> Sql:
    sql = f" {operator} ".join(sql for sql, _params in conditions)
    return f"({sql})", tuple(param for _sql, params in conditions for param in params)
