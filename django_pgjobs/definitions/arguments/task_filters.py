"""Let a filter on ``payload`` read the arguments of the Django tasks that its query names.

Other queries keep their SQL, so an index on an argument still serves them. One that names no job
is refused if a task has the argument.

A Django task stores its arguments under ``args`` and ``kwargs``, so ``payload__order_id=7`` would
find nothing. For the rows of such tasks, the lookup is therefore applied to an SQL expression that
arranges the arguments by parameter name.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Func, JSONField
from django.db.models.expressions import Col
from django.db.models.sql.compiler import SQLCompiler

from ...exceptions import OperationError
from ..django_tasks import DjangoTaskDefinition
from ..registry import registry
from .codec import TUPLE
from .encryption import ENCRYPTED_MARK
from .files import FILE_MARK
from .task_arguments import ARGS, KWARGS, TASK_PAYLOAD_KEYS

#: In these SQL templates, {0} is the payload column. _ARGS and _KWARGS read its two parts.
#: _IS_READABLE is false if either is encrypted or in a file. _BY_NAME pairs the positional
#: arguments with the names of the parameters, and adds the keyword arguments.
_ARGS: Final = f"coalesce({{0}} -> '{ARGS}' -> '{TUPLE}', {{0}} -> '{ARGS}', '[]')"
_KWARGS: Final = f"coalesce(nullif({{0}} -> '{KWARGS}', 'null'), jsonb_build_object())"
_IS_READABLE: Final = f"jsonb_typeof({_ARGS}) = 'array' AND NOT {_KWARGS} @> ANY (%s::jsonb[])"
_BY_NAME: Final = (
    "(SELECT coalesce(jsonb_object_agg(name, value), jsonb_build_object()) "  # noqa: S608
    f"FROM ROWS FROM (unnest(%s::text[]), jsonb_array_elements({_ARGS})) AS passed (name, value) "
    f"WHERE name IS NOT NULL AND value IS NOT NULL) || {_KWARGS}"
)

#: What is stored in place of encrypted arguments, and of those in a file.
_PLACEHOLDERS: Final = [f"{{{mark}: []}}" for mark in (ENCRYPTED_MARK, FILE_MARK)]


class _ByName(Func):
    """``DjangoTaskDefinition.by_name`` of a payload column."""

    def __init__(self, column: Col, parameters: Sequence[str]) -> None:
        super().__init__(column, output_field=JSONField())
        self.parameters = list(parameters)

    def as_sql(  # type: ignore[override]
        self, compiler: SQLCompiler, connection: BaseDatabaseWrapper
    ) -> tuple[str, tuple[Any, ...]]:
        column, _params = compiler.compile(self.get_source_expressions()[0])
        return f"({_BY_NAME.format(column)})", (self.parameters,)


def find_tasks(names: Iterable[str], job_names: Iterable[str]) -> dict[str, tuple[str, ...]]:
    """Map the Django tasks among a query's jobs to their positional parameters.

    There are none if the filter's ``names`` are only ``args`` and ``kwargs``, the stored form.
    """
    if set(names) <= set(TASK_PAYLOAD_KEYS):
        return {}
    tasks = {}
    for job_name in sorted(job_names):
        # A task has the same parameters on every backend, so don't register it for another.
        job = registry.load(job_name.partition("@")[0]) or registry.load(job_name)
        if isinstance(job, DjangoTaskDefinition):
            tasks[job_name] = tuple(job.task_parameters)
    return tasks


def refuse_unnamed_tasks(names: Iterable[str], job_names: Collection[str]) -> None:
    """Raise OperationError if a filter that names no job would miss a task with these arguments.

    Reading every task instead would keep an index from serving the filter, and would select tasks
    that its author didn't think of.
    """
    wanted = set(names).difference(TASK_PAYLOAD_KEYS)
    if job_names or not wanted:
        return
    for job in registry:
        if not isinstance(job, DjangoTaskDefinition):
            continue
        if missed := wanted.intersection(job.call_signature.parameters):
            raise OperationError(
                f"The task {job.name} has the argument {min(missed)!r}, but a filter reads a "
                "task's arguments only if it names the task. Name the jobs and tasks that you "
                "mean with of_job(), or with a filter on job_name."
            )


def compile_for_tasks(
    compile_lookup: Callable[[Any], Any],
    lookup: Any,
    column: Col,
    tasks: Mapping[str, tuple[str, ...]],
    compiler: SQLCompiler,
) -> tuple[str, tuple[Any, ...]]:
    """Compile a lookup that reads these tasks by name, and is unknown if it can't."""
    payload, _params = compiler.compile(column)
    field: Any = column.target.model._meta.get_field("job_name")
    job_name, _params = compiler.compile(field.get_col(column.alias))
    cases = []
    params: list[Any] = []
    is_readable = _IS_READABLE.format(payload)
    # Add one WHEN for all tasks that have the same parameters. Other jobs get the usual lookup.
    for parameters in dict.fromkeys(tasks.values()):
        named = lookup.replace_expressions({column: _ByName(column, parameters)})
        sql, own_params = compile_lookup(named)
        cases.append(f"WHEN {job_name} = ANY (%s) THEN CASE WHEN {is_readable} THEN {sql} END")
        job_names = [name for name in tasks if tasks[name] == parameters]
        params += [job_names, _PLACEHOLDERS, *own_params]
    otherwise, other_params = compile_lookup(lookup)
    return f"CASE {' '.join(cases)} ELSE {otherwise} END", (*params, *other_params)
