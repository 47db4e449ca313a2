"""Assertions about the jobs that the code under test has enqueued."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from heapq import merge
from typing import Any, Final

from django.db import connections
from django.db.models import F, QuerySet
from django.db.models.expressions import RawSQL

from ..adapters.task_objects import Task, get_task_definition, is_task, options_from_using
from ..arguments.payloads import encode_value
from ..arguments.task_arguments import ARGS, KWARGS, TASK_PAYLOAD_KEYS, is_wrapped
from ..conf import get_settings
from ..definitions.django_tasks import DjangoTaskDefinition
from ..definitions.privacy.encryption import stored_arguments
from ..definitions.registry import registry
from ..exceptions import InvalidPayload
from ..models import ActiveJob, JobQuerySet
from ..producer.jobs import JobRequest
from ..producer.options import EnqueueOptions, to_aware_utc
from ..schema.job_columns import COLUMNS, DECLARED, carried_fields
from ..schema.job_meta import DATA, TAGS
from ..shards import selected_shards

#: The most jobs that a failure message lists.
_LISTED_AT_MOST: Final = 20

_DEFAULTS: Final = dataclasses.asdict(EnqueueOptions())


class _TaskRequest(JobRequest[...]):
    """A Django task, with the options from its ``using``."""

    def __init__(self, task: Task) -> None:
        options = EnqueueOptions().changed(**options_from_using(task))
        super().__init__(get_task_definition(task, TypeError), options)
        self.task = task


def enqueued(job: JobRequest[...] | Task | str) -> list[dict[str, Any]]:
    """Return the arguments of each unfinished job of one kind, in enqueue order.

    ::

        assert enqueued(send_receipt) == [{"order_id": 1}, {"order_id": 2}]

    Arguments that were left at their defaults are not stored, so they are not returned.

    Args:
        job: A ``@job`` function or a task, optionally with options from ``using``, or a job name.

    Raises:
        UnknownJob: No job with that name is registered.
    """
    request = as_request(job)
    arguments = _list_stored_arguments(request)
    if is_task(job):
        return [*map(request.definition.by_name, arguments)]
    return arguments


def assert_enqueued(job: JobRequest[...] | Task | str, /, *args: Any, **kwargs: Any) -> None:
    """Assert that an unfinished job has these arguments and options.

    Write it like the enqueue that you expect. Anything that you leave out matches any value::

        assert_enqueued(send_receipt, order_id=1)
        assert_enqueued(send_receipt.using(queue="email", delay=timedelta(days=1)))

    Args:
        job: A ``@job`` function or a task, optionally with options from ``using``, or a job name.
        *args: The handler's positional arguments, as for ``enqueue``.
        **kwargs: The handler's keyword arguments.

    Raises:
        AssertionError: No job matches. The message lists the unfinished jobs.
        InvalidPayload: The handler has no such parameter, or a Celery task is given arguments.
        UnknownJob: No job with that name is registered.
    """
    __tracebackhide__ = True
    request = as_request(job)
    expected = _bind(request, args, kwargs)
    if not _is_enqueued(request, expected):
        sentence = f"No unfinished job matches {_format_expected(request, expected)}."
        raise AssertionError(f"{sentence} {_describe_unfinished()}{_explain_callbacks()}")


def assert_not_enqueued(
    job: JobRequest[...] | Task | str | None = None, /, *args: Any, **kwargs: Any
) -> None:
    """Assert that no unfinished job has these arguments and options.

    ::

        assert_not_enqueued()               # nothing at all
        assert_not_enqueued(send_receipt)

    The arguments and errors are those of ``assert_enqueued``. Without ``job``, any job matches.
    """
    __tracebackhide__ = True
    if job is None:
        if _read_all_shards(ActiveJob.objects.all()[:1]):
            raise AssertionError(f"Expected no unfinished jobs. {_describe_unfinished()}")
        return
    request = as_request(job)
    expected = _bind(request, args, kwargs)
    if _is_enqueued(request, expected):
        sentence = f"An unfinished job matches {_format_expected(request, expected)}."
        raise AssertionError(f"{sentence} {_describe_unfinished()}")


def as_request(job: object) -> JobRequest[...]:
    """Return a job, a task or a job name as a request, or raise TypeError or UnknownJob."""
    if isinstance(job, JobRequest):
        return job
    if is_task(job):
        return _TaskRequest(job)
    if hasattr(job, "apply_async") and hasattr(job, "run"):
        # A Celery task. A Celery signature has no run(), so it reaches the TypeError below: its
        # arguments couldn't be matched.
        job = getattr(job, "name", job)
    if isinstance(job, str):
        return JobRequest(registry.get(job), EnqueueOptions())
    raise TypeError(f"Expected a @job function, a task or a job name, not {job!r}.")


def _bind(
    request: JobRequest[...], args: tuple[Any, ...], kwargs: dict[str, Any]
) -> dict[str, Any]:
    """Map some of a handler's arguments to their names.

    An unknown argument is an error. Otherwise a typo would make ``assert_not_enqueued`` pass.
    """
    definition = request.definition
    if definition.is_foreign and (args or kwargs):
        raise InvalidPayload(
            f"{definition.name} is a Celery task, whose arguments can't be matched. Leave them "
            "out, or call run_jobs() and check what the task did."
        )
    is_django_task = isinstance(definition, DjangoTaskDefinition)
    if is_django_task and _uses_stored_form(request, args, kwargs):
        return dict(zip(TASK_PAYLOAD_KEYS, args, strict=False)) | kwargs
    try:
        definition.call_signature.bind_partial(*args, **kwargs)
    except TypeError as error:
        raise definition.binding_error(kwargs, error, definition.call_signature) from None
    if is_django_task:
        named = definition.by_name({ARGS: list(args), KWARGS: kwargs})
        return {name: _as_json(value) for name, value in named.items()}
    # Handlers have no positional-only parameters.
    return dict(zip(definition.signature.parameters, args, strict=False)) | kwargs


def _uses_stored_form(
    request: JobRequest[...], args: tuple[Any, ...], kwargs: dict[str, Any]
) -> bool:
    """Return whether a test gives a Django task's arguments in the form that its job stores.

    That form is ``args=[1], kwargs={"to": "ann"}``, where the task was called with
    ``(1, to="ann")``.
    """
    if not args:
        return is_wrapped(kwargs)
    if (
        isinstance(request, _TaskRequest)
        or len(args) > len(TASK_PAYLOAD_KEYS)
        or kwargs.keys() - {KWARGS}
    ):
        return False
    # If the task is named by its dotted path, ``args`` and ``kwargs`` may be positional. Either
    # may be a matcher such as mock.ANY, so rule out only the types that can't be ``args``.
    return not isinstance(args[0], str | int | float | dict | None)


def _as_json(value: Any) -> Any:
    """Return a value as a task would get it. One without a JSON form, such as ``ANY``, is kept."""
    try:
        return json.loads(json.dumps(value))
    except (TypeError, ValueError):
        return value


def _list_stored_arguments(request: JobRequest[...]) -> list[dict[str, Any]]:
    return [
        request.definition.rebuild_arguments(stored_arguments(row))
        for row in _find_unfinished(request)
    ]


def _is_enqueued(request: JobRequest[...], expected: Mapping[str, Any]) -> bool:
    """Return whether an unfinished job has the request's options and the expected arguments."""
    converted = None
    if request.definition.schema is not None:
        # What an enqueue with exactly these arguments would store.
        with suppress(InvalidPayload):
            converted = request.definition.bind((), dict(expected))
    for stored in _list_stored_arguments(request):
        # A Django task's arguments may be expected as they are stored, or by parameter name.
        for actual in (stored, request.definition.by_name(stored)):
            if actual == converted or _includes(actual, expected):
                return True
    return False


def _includes(actual: Mapping[str, Any], expected: Mapping[str, Any]) -> bool:
    """Return whether ``actual`` has all of the expected arguments. It may have more."""
    return all(name in actual and actual[name] == value for name, value in expected.items())


def _find_unfinished(request: JobRequest[...]) -> list[ActiveJob]:
    """Return the unfinished jobs that match the request's options."""
    options = request.options
    lookups = {column.name: getattr(options, column.option) for column in COLUMNS if column.option}
    lookups["idempotency_key"] = options.key
    lookups["scheduled_at"] = _expected_time(
        at=options.at, delay=options.delay, start=F("created_at")
    )
    # ``expires`` is either a datetime or a timedelta.
    expires = options.expires
    lookups["expires_at"] = _expected_time(at=expires, delay=expires, start=F("scheduled_at"))
    lookups["meta__tags__contains"] = list(options.tags) or None
    meta = options.meta
    if meta:
        meta = json.loads(encode_value(dict(meta), "meta"))
    lookups["meta__data__contains"] = meta
    # An option that the test hasn't set matches any job.
    filters = {lookup: value for lookup, value in lookups.items() if value is not None}
    job = request.task if isinstance(request, _TaskRequest) else request.definition.name
    jobs: JobQuerySet = ActiveJob.objects.of_job(job).filter(**filters)
    for parent in options.dependencies:
        # The dependencies table has no model.
        waiting = RawSQL(
            "SELECT job_id FROM job_dependencies WHERE parent_id = %s AND wants = %s",
            [parent.parent_id, parent.wants],
        )
        jobs = jobs.filter(pk__in=waiting)
    return _read_all_shards(jobs.order_by("id"))


def _read_all_shards(jobs: QuerySet[ActiveJob]) -> list[ActiveJob]:
    """Return the jobs from all shards, in enqueue order."""
    by_shard = [jobs.using(alias) for alias in selected_shards()]
    return list(merge(*by_shard, key=lambda job: job.created_at))


def _expected_time(at: object, delay: object, start: F) -> Any:
    """Return the time to filter by: ``at``, the column ``start`` plus ``delay``, or None.

    ``at`` counts only if it is a datetime, and ``delay`` only if it is a timedelta.
    """
    if isinstance(at, datetime):
        return to_aware_utc(at)
    return start + delay if isinstance(delay, timedelta) else None


# Messages


def _format_expected(request: JobRequest[...], expected: Mapping[str, Any]) -> str:
    options = dataclasses.asdict(request.options)
    chosen = {name: value for name, value in options.items() if value != _DEFAULTS[name]}
    return _format_enqueue(request.definition.name, chosen, expected)


def _describe_unfinished() -> str:
    rows = _read_all_shards(ActiveJob.objects.order_by("id")[: _LISTED_AT_MOST + 1])
    if not rows:
        return "There are no unfinished jobs."
    lines = [f"\n  {_format_row(row)}" for row in rows[:_LISTED_AT_MOST]]
    if len(rows) > _LISTED_AT_MOST:
        lines.append("\n  …")
    return f"Unfinished jobs:{''.join(lines)}"


def _format_row(row: ActiveJob) -> str:
    """Return the code that would enqueue this job."""
    options = {
        **{column.option: getattr(row, column.name) for column in COLUMNS if column.option},
        "delay": row.scheduled_at - row.created_at,
        "tags": (row.meta or {}).get(TAGS),
        "meta": (row.meta or {}).get(DATA),
    }
    definition = registry.find(row.job_name)
    conf = get_settings()
    defaults = {
        "queue": definition and conf.default_queue,
        "max_attempts": conf.default_max_attempts,
    }
    # Leave out the options that the job gets anyway, from its declaration or from the settings.
    for name in carried_fields(DECLARED):
        if options[name] == (getattr(definition, name, None) or defaults.get(name)):
            del options[name]
    chosen = {name: value for name, value in options.items() if value}
    stored = stored_arguments(row)
    return _format_enqueue(
        row.job_name, chosen, definition.by_name(stored) if definition else stored
    )


def _format_enqueue(name: str, options: Mapping[str, Any], arguments: Mapping[str, Any]) -> str:
    using = f".using({_format_keywords(options)})" if options else ""
    return f"{name}{using}.enqueue({_format_keywords(arguments)})"


def _format_keywords(values: Mapping[str, Any]) -> str:
    return ", ".join(f"{name}={value!r}" for name, value in values.items())


def _explain_callbacks() -> str:
    """Return a hint if the enqueue may be in an ``on_commit`` callback that will never run."""
    used = connections.all(initialized_only=True)
    alias = next((connection.alias for connection in used if connection.run_on_commit), None)
    if alias is None:
        return ""
    return (
        "\nThere are pending transaction.on_commit() callbacks, which never run inside a test's "
        "transaction. An enqueue doesn't need on_commit(), because it is already transactional. "
        f"To run the callbacks, use captureOnCommitCallbacks(using={alias!r}, execute=True)."
    )
