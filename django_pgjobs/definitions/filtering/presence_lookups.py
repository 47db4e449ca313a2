"""ORM lookups that ask which arguments were passed, such as ``payload__has_key="order_id"``.

They are Django's, but read the arguments of a Django task by name. A default wasn't passed, so it
doesn't count. A lookup that looks inside an argument needs its value, like any comparison.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models.expressions import Col
from django.db.models.fields import json
from django.db.models.sql.compiler import SQLCompiler

from . import encrypted_filters, task_filters
from .decorators import reads_arguments


class _ByPassedNames:
    def as_postgresql(self: Any, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
        column, keys = _split(self)
        if not isinstance(column, Col):
            return reads_arguments(_compile)(self, compiler, connection)
        sql, params = _compile(self, compiler, connection)
        # A key such as "$erased" is a mark in the stored form.
        names = [key for key in keys if isinstance(key, str) and not key.startswith("$")]
        tasks = encrypted_filters.find_readable_tasks(self, column, names, compiler)
        if not tasks:
            return sql, params
        cases, own_params = task_filters.compile_for_tasks(
            lambda variant: _compile(variant, compiler, connection),
            self,
            column,
            (),
            tasks,
            compiler=compiler,
        )
        return f"CASE {cases} ELSE {sql} END", (*own_params, *params)


class ArgumentIsNull(_ByPassedNames, json.KeyTransformIsNull):
    """``payload__order_id__isnull=True``."""


class PayloadHasKey(_ByPassedNames, json.HasKey):
    """``payload__has_key=name``."""


class PayloadHasKeys(_ByPassedNames, json.HasKeys):
    """``payload__has_keys=names``."""


class PayloadHasAnyKeys(_ByPassedNames, json.HasAnyKeys):
    """``payload__has_any_keys=names``."""


class PayloadContainedBy(_ByPassedNames, json.ContainedBy):
    """``payload__contained_by={…}``."""


PRESENCE_LOOKUPS: Final[tuple[Any, ...]] = (
    PayloadHasKey,
    PayloadHasKeys,
    PayloadHasAnyKeys,
    PayloadContainedBy,
)


def _split(lookup: Any) -> tuple[Any, list[Any]]:
    """Return the expression whose keys a lookup asks about, and those keys."""
    if isinstance(lookup, ArgumentIsNull) and isinstance(lookup.lhs, json.KeyTransform):
        transform: Any = lookup.lhs
        return transform.lhs, [transform.key_name]
    keys = lookup.rhs
    return lookup.lhs, list(keys) if isinstance(keys, list | Mapping) else [keys]


def _compile(lookup: Any, compiler: SQLCompiler, connection: BaseDatabaseWrapper) -> Any:
    """Compile a lookup as Django does."""
    original: Any = super(_ByPassedNames, lookup)
    return getattr(original, "as_postgresql", original.as_sql)(compiler, connection)
