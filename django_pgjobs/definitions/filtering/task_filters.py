"""Let a filter on ``payload`` read the arguments of the Django tasks that its query names.

A Django task stores its arguments under ``args`` and ``kwargs``, so ``payload__order_id=7`` would
find nothing. For the rows of such tasks, the lookup is therefore applied to an SQL expression that
arranges the arguments by parameter name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Func, JSONField
from django.db.models.expressions import Col
from django.db.models.sql.compiler import SQLCompiler

from ...arguments.codec import TUPLE
from ...arguments.payloads import ERASED
from ...arguments.task_arguments import ARGS, KWARGS, TASK_PAYLOAD_KEYS
from ..definition import JobDefinition
from ..django_tasks import DjangoTaskDefinition
from ..files import FILE_MARK
from ..privacy.encryption import ENCRYPTED_MARK
from ..registry import registry
from .default_filters import CompileLookup, compile_job_name, encode_defaults

#: In these SQL templates, {0} is the payload column. _ARGS and _KWARGS read its two parts.
#: _IS_READABLE is false if either is encrypted or in a file. _BY_NAME pairs the positional
#: arguments with the names of the parameters, and adds the keyword arguments. An erased task gets
#: no _DEFAULTS.
_ARGS: Final = f"coalesce({{0}} -> '{ARGS}' -> '{TUPLE}', {{0}} -> '{ARGS}', '[]')"
_KWARGS: Final = f"coalesce(nullif({{0}} -> '{KWARGS}', 'null'), jsonb_build_object())"
_IS_READABLE: Final = f"jsonb_typeof({_ARGS}) = 'array' AND NOT {_KWARGS} @> ANY (%s::jsonb[])"
_DEFAULTS: Final = f"CASE WHEN {{0}} ? '{ERASED}' THEN jsonb_build_object() ELSE %s::jsonb END"
_BY_NAME: Final = (
    "(SELECT coalesce(jsonb_object_agg(name, value), jsonb_build_object()) "  # noqa: S608
    f"FROM ROWS FROM (unnest(%s::text[]), jsonb_array_elements({_ARGS})) AS passed (name, value) "
    f"WHERE name IS NOT NULL AND value IS NOT NULL) || {_KWARGS}"
)

#: What is stored in place of encrypted arguments, and of those in a file.
_PLACEHOLDERS: Final = [f"{{{mark}: []}}" for mark in (ENCRYPTED_MARK, FILE_MARK)]


class _ByName(Func):
    """``DjangoTaskDefinition.by_name`` of a payload column, plus the JSON ``defaults``."""

    def __init__(self, column: Col, parameters: Sequence[str], defaults: str) -> None:
        super().__init__(column, output_field=JSONField())
        self.parameters = list(parameters)
        self.defaults = defaults

    def as_sql(  # type: ignore[override]
        self, compiler: SQLCompiler, connection: BaseDatabaseWrapper
    ) -> tuple[str, tuple[Any, ...]]:
        column, _params = compiler.compile(self.get_source_expressions()[0])
        sql = f"({_DEFAULTS} || {_BY_NAME})".format(column)
        return sql, (self.defaults, self.parameters)


def find_jobs(job_names: Iterable[str]) -> dict[str, JobDefinition]:
    """Map the names in a query to their definitions, leaving out the unknown ones."""
    jobs = {}
    for job_name in sorted(job_names):
        # A task has the same parameters on every backend, so don't register it for another.
        if job := registry.load(job_name.partition("@")[0]) or registry.load(job_name):
            jobs[job_name] = job
    return jobs


def find_tasks(names: Iterable[str], job_names: Iterable[str]) -> dict[str, JobDefinition]:
    """Like ``find_jobs``, for the Django tasks.

    There are none if the filter's ``names`` are only ``args`` and ``kwargs``, the stored form.
    """
    if set(names) <= set(TASK_PAYLOAD_KEYS):
        return {}
    jobs = find_jobs(job_names)
    return {name: job for name, job in jobs.items() if isinstance(job, DjangoTaskDefinition)}


def compile_for_tasks(
    compile_lookup: CompileLookup,
    lookup: Any,
    column: Col,
    names: Sequence[str],
    tasks: Mapping[str, JobDefinition],
    *,
    compiler: SQLCompiler,
) -> tuple[str, Sequence[Any]]:
    """Compile the WHEN clauses that read these tasks by name, and are unknown if they can't.

    The arguments in ``names`` have their defaults.
    """
    payload, _params = compiler.compile(column)
    job_name = compile_job_name(column, compiler)
    cases = []
    params: list[Any] = []
    is_readable = _IS_READABLE.format(payload)
    for task_name, task in tasks.items():
        arguments = _ByName(column, task.task_parameters, encode_defaults(task, names) or "{}")
        sql, own_params = compile_lookup(lookup.replace_expressions({column: arguments}))
        cases.append(f"WHEN {job_name} = %s THEN CASE WHEN {is_readable} THEN {sql} END")
        params += [task_name, _PLACEHOLDERS, *own_params]
    return " ".join(cases), params
