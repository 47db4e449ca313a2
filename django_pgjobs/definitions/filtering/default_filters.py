"""Let a filter on ``payload`` read an argument that was left to its default, and so not stored."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, TypeAlias

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Func, JSONField
from django.db.models.expressions import Col, RawSQL
from django.db.models.sql.compiler import SQLCompiler

from ...arguments.payloads import ERASED
from ...exceptions import InvalidPayload
from ..definition import JobDefinition
from ..gates.keys import encoded_argument

#: Compiles a lookup to SQL and its parameters.
CompileLookup: TypeAlias = Callable[[Any], tuple[str, Sequence[Any]]]

#: Stands for a default that no caller could pass, such as a sentinel, and so equals no value.
_UNSTORABLE: Final = {"$unstorable": None}


class _WithDefaults(Func):
    """A payload column, plus the ``defaults`` of the arguments that it lacks."""

    def __init__(self, column: Col, defaults: str) -> None:
        super().__init__(column, output_field=JSONField())
        self.defaults = defaults

    def as_sql(  # type: ignore[override]
        self, compiler: SQLCompiler, connection: BaseDatabaseWrapper
    ) -> tuple[str, tuple[Any, ...]]:
        column, _params = compiler.compile(self.get_source_expressions()[0])
        return f"(%s::jsonb || {column})", (self.defaults,)


def encode_defaults(job: JobDefinition, names: Sequence[str]) -> str | None:
    """Return the defaults that a job has for these arguments as JSON, or None if it has none."""
    defaults = {}
    for name, parameter in job.call_signature.parameters.items():
        if name in names and parameter.default is not parameter.empty:
            try:
                defaults[name] = encoded_argument(parameter.default, name)
            except InvalidPayload:
                defaults[name] = _UNSTORABLE
    return json.dumps(defaults) if defaults else None


def compile_job_name(column: Col, compiler: SQLCompiler) -> str:
    """Return the column ``job_name`` of a payload column's row."""
    field: Any = column.target.model._meta.get_field("job_name")
    return compiler.compile(field.get_col(column.alias))[0]


def compile_with_defaults(
    compile_lookup: CompileLookup,
    lookup: Any,
    column: Col,
    names: Sequence[str],
    jobs: Mapping[str, JobDefinition],
    *,
    compiler: SQLCompiler,
) -> tuple[str, Sequence[Any]]:
    """Compile a lookup on the arguments ``names``, so that it reads the defaults of ``jobs``."""
    job_names_by_defaults = defaultdict(list)
    for job_name, job in jobs.items():
        if defaults := encode_defaults(job, names):
            job_names_by_defaults[defaults].append(job_name)
    if not job_names_by_defaults:
        return compile_lookup(lookup)
    if lookup.lookup_name == "contains" and len(names) > 1:
        # Compare one argument at a time, so that an index serves those that have no default.
        parts = [
            compile_with_defaults(
                compile_lookup,
                type(lookup)(lookup.lhs, {name: lookup.rhs[name]}),
                column,
                [name],
                jobs,
                compiler=compiler,
            )
            for name in names
        ]
        sql = " AND ".join(f"({sql})" for sql, _params in parts)
        return f"({sql})", [param for _sql, params in parts for param in params]
    payload, _params = compiler.compile(column)
    uses_default = (
        f"({compile_job_name(column, compiler)} = ANY (%s) "
        f"AND NOT {payload} ?& %s::text[] AND NOT {payload} ? '{ERASED}')"
    )
    sql, params = compile_lookup(lookup)
    for defaults, job_names in job_names_by_defaults.items():
        arguments = _arguments_with(defaults, lookup, column)
        matches, own_params = compile_lookup(lookup.replace_expressions({column: arguments}))
        # Not a CASE: if the default doesn't match, PostgreSQL drops the first half, and can still
        # use an index on the argument.
        sql = f"(({uses_default} AND ({matches})) OR (NOT {uses_default} AND ({sql})))"
        row_params = (job_names, list(json.loads(defaults)))
        params = (*row_params, *own_params, *row_params, *params)
    return sql, params


def _arguments_with(defaults: str, lookup: Any, column: Col) -> Any:
    """Return what a lookup reads in a row that uses a default: a constant, if that is enough."""
    compares_whole_payload = lookup.lhs == column and lookup.lookup_name == "exact"
    if compares_whole_payload or not lookup.rhs_is_direct_value():
        return _WithDefaults(column, defaults)
    return RawSQL("%s::jsonb", [defaults], output_field=JSONField())
