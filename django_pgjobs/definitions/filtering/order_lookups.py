"""ORM lookups that compare an argument by order, such as ``payload__amount__gt=1000``.

jsonb also orders values of different types, so a stored Decimal would be above every number.
Such an argument is unknown here, like a missing one, so ``exclude()`` doesn't select it either.
Only the text of a number, as a request has it, is compared with a number.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from decimal import Decimal
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models.fields.json import (
    KeyTransformGt,
    KeyTransformGte,
    KeyTransformLt,
    KeyTransformLte,
)
from django.db.models.lookups import Range
from django.db.models.sql.compiler import SQLCompiler

from .decorators import reads_arguments

#: Python and PostgreSQL read this pattern alike. "007" is a code, not the number 7.
_NUMBER_TEXT: Final = r"\A-?(0|[1-9][0-9]{0,99})(\.[0-9]{1,99})?\Z"


class _WithinType:
    """Compares a number only with numbers, and a string only with strings."""

    @reads_arguments
    def as_postgresql(self: Any, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        _check_comparable(self.rhs)
        comparison, params = self.as_sql(compiler, connection)
        if isinstance(self.rhs, bool) or not isinstance(self.rhs, int | float | str):
            return comparison, params
        kind = "string" if isinstance(self.rhs, str) else "number"
        argument, argument_params = compiler.compile(self.lhs)
        # A stored None never matches a filter(), but an exclude() keeps its job.
        sql = (
            f"CASE jsonb_typeof({argument}) WHEN '{kind}' THEN {comparison} "
            f"WHEN 'null' THEN nullif({comparison}, true) END"
        )
        within_type = sql, (*argument_params, *params, *params)
        test = connection.operators[self.lookup_name]  # type: ignore[attr-defined]
        return _across_types(within_type, (argument, argument_params), test, [self.rhs])


class ArgumentGt(_WithinType, KeyTransformGt):
    """``payload__amount__gt=value``."""


class ArgumentGte(_WithinType, KeyTransformGte):
    """``payload__amount__gte=value``."""


class ArgumentLt(_WithinType, KeyTransformLt):
    """``payload__amount__lt=value``."""


class ArgumentLte(_WithinType, KeyTransformLte):
    """``payload__amount__lte=value``."""


class ArgumentRange(Range):
    """``payload__amount__range=(low, high)``. No other type sorts between two of one type."""

    @reads_arguments
    def as_postgresql(self, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        if not isinstance(self.rhs, list | tuple):
            return self.as_sql(compiler, connection)
        for bound in self.rhs:
            _check_comparable(bound)
        within_type = self.as_sql(compiler, connection)
        argument = compiler.compile(self.lhs)
        return _across_types(within_type, argument, "BETWEEN %s AND %s", self.rhs)


ORDER_LOOKUPS: Final[tuple[Any, ...]] = (
    ArgumentGt,
    ArgumentGte,
    ArgumentLt,
    ArgumentLte,
    ArgumentRange,
)


def _across_types(within_type: Any, argument: Any, test: str, bounds: Sequence[Any]) -> Any:
    """Extend a comparison to the arguments that are numbers where a bound is text, or the reverse.

    ``within_type`` and ``argument`` are SQL with its parameters, and ``test`` takes the bounds.
    """
    if not all(map(_is_number, bounds)):
        return within_type
    sql, params = within_type
    value, value_params = argument
    text = f"({value} #>> '{{}}')"
    kinds = ["string" if isinstance(bound, str) else "number" for bound in bounds]
    is_across = f"jsonb_typeof({value}) <> ANY (%s::text[]) AND {text} ~ %s"
    return f"CASE WHEN {is_across} THEN {text}::numeric {test} ELSE {sql} END", (
        *(*value_params, kinds, *value_params, _NUMBER_TEXT),
        *(*value_params, *(Decimal(str(bound)) for bound in bounds)),
        *params,
    )


def _is_number(bound: object) -> bool:
    if isinstance(bound, str):
        return re.match(_NUMBER_TEXT, bound) is not None
    return type(bound) in {int, float}


def _check_comparable(value: object) -> None:
    if hasattr(value, "resolve_expression"):
        return
    try:
        json.dumps(value)
    except TypeError:
        raise TypeError(
            f"A payload filter can't compare a {type(value).__name__} by order, only plain "
            "numbers and strings. Use exact or in, or compare the jobs' arguments in Python."
        ) from None
