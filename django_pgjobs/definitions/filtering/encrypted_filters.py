"""Keep ORM filters on ``payload`` from comparing a value with an argument's ciphertext.

Suppose that ``email`` is encrypted. ``filter(payload__email="a@example.com")`` would silently find
nothing, and ``exclude()`` would find every job. So such a query is refused. Not every encrypted
row can be foreseen, so the comparison is also made NULL for them, as for a missing argument, and
neither selects the job.

To tell which jobs a query is about, this module reads the *conditions* that are joined to the
lookup by AND, such as one on ``job_name``. A *task* is a task of ``django.tasks``, whose payload
has only the two keys in ``TASK_PAYLOAD_KEYS``: ``args`` and ``kwargs``.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Lookup, Q, QuerySet
from django.db.models.expressions import Col
from django.db.models.fields.json import KeyTransform
from django.db.models.sql.compiler import SQLCompiler
from django.db.models.sql.where import AND, WhereNode

from ...arguments.task_arguments import TASK_PAYLOAD_KEYS
from ...conf import get_settings
from ...exceptions import OperationError
from ..definition import JobDefinition
from ..django_tasks import DjangoTaskDefinition
from ..files import FILE
from ..privacy.encryption import ENCRYPTED
from ..privacy.protection import names_in_keys, names_to_encrypt
from ..privacy.removal import encrypts_secrets, is_secret_name
from ..registry import registry
from .default_filters import compile_with_defaults
from .task_filters import compile_for_tasks, find_jobs, find_tasks
from .unreadable_filters import (
    having_placeholder,
    refuse_celery_tasks,
    refuse_files,
    refuse_older_versions,
    refuse_unnamed_tasks,
)

Compile: TypeAlias = Callable[[Any, SQLCompiler, BaseDatabaseWrapper], Any]


def compile_guarded(
    as_postgresql: Compile, lookup: Any, compiler: SQLCompiler, connection: BaseDatabaseWrapper
) -> Any:
    """Compile a lookup with its method ``as_postgresql``, so that it misses no job silently.

    It finds defaults and the arguments of tasks, and refuses an argument that SQL can't read.
    """
    column, names = _compared_arguments(lookup)

    def compile_lookup(variant: Any) -> Any:
        sql, params = as_postgresql(variant, compiler, connection)
        if not names:
            return sql, params
        return _null_if_encrypted(sql, params, compiler.compile(column), names)

    if not (names and isinstance(column, Col)):
        return compile_lookup(lookup)
    job_names, rows = _find_scope(lookup, column, compiler)
    jobs = find_jobs(job_names) if job_names else _find_jobs_with(names)
    for name in names:
        _refuse_if_unreadable(name, job_names, jobs, rows)
    # If the query names Django tasks, look the arguments up inside args and kwargs.
    tasks = find_tasks(names, job_names)
    others = {job_name: job for job_name, job in jobs.items() if job_name not in tasks}
    sql, params = compile_with_defaults(
        compile_lookup, lookup, column, names, others, compiler=compiler
    )
    if not tasks:
        return sql, tuple(params)
    cases, own_params = compile_for_tasks(
        compile_lookup, lookup, column, names, tasks, compiler=compiler
    )
    return f"CASE {cases} ELSE {sql} END", (*own_params, *params)


def find_readable_tasks(
    lookup: Any, column: Col, names: list[str], compiler: SQLCompiler
) -> dict[str, JobDefinition]:
    """Return the Django tasks of a query that asks whether these arguments were passed.

    Raises:
        OperationError: SQL can't tell for some task. Another job always stores the names.
    """
    job_names, rows = _find_scope(lookup, column, compiler)
    tasks = find_tasks(names, job_names)
    for name in names:
        if not job_names:
            refuse_unnamed_tasks(name, rows)
        refuse_celery_tasks(name, find_jobs(job_names))
        if tasks:
            _refuse_if_unreadable(name, set(tasks), tasks, rows.filter(job_name__in=list(tasks)))
    return tasks


def _find_scope(lookup: Any, column: Col, compiler: SQLCompiler) -> tuple[set[str], QuerySet[Any]]:
    """Return the job names and the rows that the conditions on the row's other columns allow."""
    conditions = [
        condition
        for condition in _conditions_on_rows(lookup, compiler.query.where)
        if _compares_other_column(condition, column)
    ]
    return _job_names_in(conditions), _select_rows(column.target.model, conditions, compiler)


def _refuse_if_unreadable(
    name: str, job_names: set[str], jobs: Mapping[str, JobDefinition], rows: QuerySet[Any]
) -> None:
    """Raise OperationError if SQL can't read the argument ``name`` in some jobs of the query."""
    if not job_names:
        refuse_unnamed_tasks(name, rows)
    refuse_celery_tasks(name, jobs)
    _refuse_if_encrypted(name, job_names, rows)
    refuse_files(name, jobs, rows)
    refuse_older_versions(name, jobs, rows)


def _find_jobs_with(names: list[str]) -> dict[str, JobDefinition]:
    """Return the jobs that store any of these arguments by name, under each of their names."""
    return {
        job_name: job
        for job in registry
        if not (job.is_foreign or isinstance(job, DjangoTaskDefinition))
        and job.signature.parameters.keys() & names
        for job_name in job.names
    }


def _null_if_encrypted(sql: str, params: Any, column: tuple[str, Any], names: list[str]) -> Any:
    """Wrap a condition so that it is NULL for rows in which any of ``names`` is encrypted."""
    payload, payload_params = column
    is_encrypted = f"{payload} @> ANY (%s::jsonb[])"
    is_encrypted_params = (
        *payload_params,
        [json.dumps({name: {ENCRYPTED: []}}) for name in names],
    )
    # Not a CASE: in a filter(), PostgreSQL drops the second half and can still use an index.
    sql = f"((({sql}) AND NOT {is_encrypted}) OR ({is_encrypted} AND NULL))"
    return sql, (*params, *is_encrypted_params, *is_encrypted_params)


def _compared_arguments(lookup: Any) -> tuple[Any, list[str]]:
    """Return a lookup's column, and the arguments whose values it needs."""
    column = lookup.lhs
    keys: list[str] = []
    while isinstance(column, KeyTransform):
        keys.insert(0, column.key_name)
        column = column.lhs
    if any(tag in keys or tag in repr(lookup.rhs) for tag in (ENCRYPTED, FILE)):
        # The caller has spelled out the stored form.
        return column, []
    if not keys and isinstance(lookup.rhs, Mapping):
        return column, list(lookup.rhs)
    return column, keys[:1]


def _refuse_if_encrypted(name: str, job_names: set[str], rows: QuerySet[Any]) -> None:
    """Raise OperationError if the argument ``name`` is encrypted in jobs of the query.

    It is if a declaration or ``ENCRYPT`` says so, or if such jobs were stored encrypted earlier.
    """
    tasks = find_tasks([name], job_names)
    stored_names = [name, *TASK_PAYLOAD_KEYS] if tasks else [name]
    if tasks and get_settings().encrypt:
        raise OperationError(
            f"ENCRYPT covers all arguments of the task {min(tasks)}, so a filter can't read "
            f"{name!r}. Keep the id of its result, and select the job by that."
        )
    if job := _find_encrypting_job(name, job_names):
        raise OperationError(
            f"{job.name} encrypts the argument {name!r}, so a filter can't read it. List only the "
            "secret arguments in encrypt=[…], or declare unique_by and use find(). If the "
            "filter is meant for another job, name that with of_job()."
        )
    # Look for jobs that an earlier declaration encrypted. The history is too large.
    may_search = job_names and rows.model._meta.db_table != "jobs_completed"
    if may_search and any(
        having_placeholder(rows, key, ENCRYPTED).exists() for key in stored_names
    ):
        raise OperationError(
            f"The argument {name!r} of some {min(job_names)} jobs was stored encrypted, so a "
            "filter can't read it. Until they are gone, select them by id or by tag."
        )


def _conditions_on_rows(lookup: Any, where: WhereNode) -> list[Any]:
    """Return the conditions that limit the rows for which a lookup matters."""
    if (beside := _conditions_beside(lookup, where)) is not None:
        return beside
    # It is in an annotation or an aggregate, which sees only the rows that the query selects.
    return list(where.children) if where.connector == AND else []


def _conditions_beside(lookup: Any, node: Any) -> list[Any] | None:
    """Return the conditions that AND joins to a lookup, or None if it isn't in ``node``."""
    if node is lookup:
        return []
    if not isinstance(node, WhereNode):
        return None
    for child in node.children:
        if (conditions := _conditions_beside(lookup, child)) is not None:
            return conditions + node.children if node.connector == AND else conditions
    return None


def _compares_other_column(condition: Any, payload: Any) -> bool:
    """Return whether a condition compares another column of the same row with plain values."""
    if not (isinstance(condition, Lookup) and isinstance(condition.lhs, Col)):
        return False
    values = condition.rhs if isinstance(condition.rhs, list | tuple) else [condition.rhs]
    is_plain = not any(hasattr(value, "resolve_expression") for value in values)
    column = condition.lhs
    return is_plain and column.alias == payload.alias and column.target != payload.target


def _job_names_in(conditions: list[Any]) -> set[str]:
    """Return the job names that all conditions allow. Empty if none of them names a job."""
    allowed_sets = []
    for condition in conditions:
        if condition.lhs.target.name != "job_name":
            continue
        if condition.lookup_name == "in":
            allowed_sets.append(set(condition.rhs))
        elif condition.lookup_name == "exact":
            allowed_sets.append({condition.rhs})
    if not allowed_sets:
        return set()
    return set.intersection(*allowed_sets) - {None}


def _find_encrypting_job(name: str, job_names: set[str]) -> JobDefinition | None:
    """Return a job that the filter may be meant for, and that encrypts the argument."""
    if job_names:
        named = filter(None, map(registry.find, sorted(job_names)))
        jobs = [job for job in named if job.parameters is None or name in job.parameters]
    else:
        jobs = [job for job in registry if name in job.signature.parameters]
    by_default = get_settings().encrypt
    for job in jobs:
        is_secret = is_secret_name(name, job.redact) and name not in names_in_keys(job)
        is_automatic = is_secret and encrypts_secrets(job)
        if is_automatic or names_to_encrypt(job, [name], by_default=by_default):
            return job
    return None


def _select_rows(model: Any, conditions: list[Any], compiler: SQLCompiler) -> QuerySet[Any]:
    """Return the rows that meet the conditions, without reading them yet."""
    filters = [
        Q((f"{condition.lhs.target.name}__{condition.lookup_name}", condition.rhs))
        for condition in conditions
    ]
    rows: QuerySet[Any] = model.objects.using(compiler.connection.alias).filter(*filters)
    return rows
