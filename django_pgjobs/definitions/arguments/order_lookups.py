"""ORM lookups that compare an argument by order, such as ``payload__amount__gt=1000``.

jsonb also orders values of different types, so a stored Decimal would be above every number.
Such an argument is unknown here, like a missing one, so ``exclude()`` doesn't select it either.
"""

from __future__ import annotations

import json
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

from .encrypted_filters import reads_arguments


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
        return sql, (*argument_params, *params, *params)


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
        if isinstance(self.rhs, list | tuple):
            for bound in self.rhs:
                _check_comparable(bound)
        return self.as_sql(compiler, connection)


ORDER_LOOKUPS: Final[tuple[Any, ...]] = (
    ArgumentGt,
    ArgumentGte,
    ArgumentLt,
    ArgumentLte,
    ArgumentRange,
)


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
