"""Validation of job options. Each ``*_problems`` function returns a list of error messages."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from ..arguments.signatures import (
    find_context_parameter,
    read_signature,
)
from ..conf import LOGS_KEPT, LONGEST_DURATION, MAX_ATTEMPTS, QUEUE_NAME, QUEUE_NAME_RULE
from ..exceptions import InvalidHandler
from ..parsing import short_repr
from .gates.breakers import breaker_and_budget_problems
from .gates.limits import limit_problems
from .gates.uniqueness import unique_problems
from .pools import ASYNC, POOLS, PROCESSES
from .retries import retry_problems

if TYPE_CHECKING:
    from .definition import JobDefinition

#: Maximum length of a job name, in UTF-8 bytes.
MAX_NAME_BYTES: Final = 255

# Excludes the smallest smallint. With client-side binding it is sent as -32768::smallint, which
# overflows because the cast is applied before the minus sign.
PRIORITIES: Final = range(-32_767, 32_768)


#: Valid chunk sizes. The maximum is the number of outcomes that a worker records at once.
CHUNK_SIZES: Final = range(2, 501)


def option_problems(definition: JobDefinition) -> list[str]:
    """Validate the options of ``@job``."""
    problems = []
    if not is_text(definition.name, MAX_NAME_BYTES):
        problems.append(f"name must be a string of 1 to {MAX_NAME_BYTES} bytes without NUL.")
    problems += _former_name_problems(definition)
    problems += override_problems(
        queue=definition.queue, priority=None, max_attempts=definition.max_attempts
    )
    problems += priority_problems(definition.priority)
    problems += _timeout_problems(definition)
    problems += retry_problems(definition.retry_on, definition.discard_on, definition.backoff)
    problems += breaker_and_budget_problems(definition.breaker, definition.retry_budget)
    problems += limit_problems(definition.limits)
    if not isinstance(definition.group_by, tuple):
        problems.append(
            f"group_by must be an argument name or a list of them, not {definition.group_by!r}."
        )
    problems += unique_problems(definition)
    problems += _hook_problems(definition)
    problems += _version_problems(definition.payload_version, definition.upcast)
    problems += [
        f"{flag} must be True or False, not {short_repr(getattr(definition, flag))}."
        for flag in ("atomic", "large_payload")
        if type(getattr(definition, flag)) is not bool
    ]
    if definition.atomic and inspect.iscoroutinefunction(definition.function):
        problems.append(
            "atomic=True requires a synchronous handler, because Django has no async transactions."
        )
    problems += _pool_problems(definition)
    problems += chunk_problems(definition)
    if definition.keep_logs not in (None, *LOGS_KEPT):
        problems.append(
            f"keep_logs must be 'failed', 'all' or 'none', not {short_repr(definition.keep_logs)}."
        )
    schema = definition.schema
    if schema is not None and not _is_schema(schema):
        problems.append(
            f"schema must be a pydantic model or a dataclass, not {short_repr(schema)}."
        )
    return problems


def _former_name_problems(definition: JobDefinition) -> list[str]:
    names = definition.former_names
    if not (isinstance(names, tuple) and all(is_text(name, MAX_NAME_BYTES) for name in names)):
        return [
            f"former_names must be a list of strings of 1 to {MAX_NAME_BYTES} bytes without NUL, "
            f"not {short_repr(names)}."
        ]
    return [
        f"former_names repeats the name {name!r}."
        for name in names
        if definition.names.count(name) > 1
    ]


def _version_problems(version: object, upcast: object) -> list[str]:
    if type(version) is not int or version not in range(1, 32_768):
        return [f"payload_version must be an integer from 1 to 32767, not {short_repr(version)}."]
    if upcast is None:
        return []
    if not callable(upcast) or inspect.iscoroutinefunction(upcast):
        return [f"upcast must be a synchronous function, not {short_repr(upcast)}."]
    if version == 1:
        return ["upcast requires payload_version=2 or higher, because 1 is the oldest version."]
    return []


def _hook_problems(definition: JobDefinition) -> list[str]:
    hook = definition.on_failure
    if hook is None:
        return []
    # This can't import JobDefinition, whose module imports this one.
    if not isinstance(hook, type(definition)):
        return [f"on_failure must be a function decorated with @job, not {short_repr(hook)}."]
    if hook.group_by or hook.unique_by is not None:
        return [f"on_failure cannot be {hook.name!r}, because it uses group_by or is unique."]
    if hook.upcast is not None and hook.payload_version != definition.payload_version:
        return [
            f"on_failure job {hook.name!r} uses upcast, so both jobs need the same "
            "payload_version: it receives the failed job's arguments and their version."
        ]
    return []


def hook_argument_problems(definition: JobDefinition) -> list[str]:
    """Find required ``on_failure`` arguments that may be missing when the hook has to run."""
    hook = definition.on_failure
    if hook is None or definition.schema is not None or definition.parameters is None:
        return []
    return [
        f"on_failure requires the argument {name!r}, but this job can be enqueued without it. "
        f"Give it a default in {hook.name!r}."
        for name in sorted(
            _required_parameters(hook.signature) - _required_parameters(definition.signature)
        )
    ]


def _required_parameters(signature: inspect.Signature) -> set[str]:
    return {
        parameter.name
        for parameter in signature.parameters.values()
        if parameter.default is parameter.empty and parameter.kind is not parameter.VAR_KEYWORD
    }


def _timeout_problems(definition: JobDefinition) -> list[str]:
    problems = []
    for option in ("timeout", "progress_timeout"):
        timeout = getattr(definition, option)
        is_positive = isinstance(timeout, timedelta) and timeout > timedelta(0)
        if timeout is not None and not is_positive:
            problems.append(f"{option} must be a positive duration, not {short_repr(timeout)}.")
    signature = read_signature(definition.function)
    if definition.progress_timeout is not None and find_context_parameter(signature) is None:
        problems.append(
            "progress_timeout requires a handler that takes the context and calls "
            "context.progress()."
        )
    return problems


def _pool_problems(definition: JobDefinition) -> list[str]:
    if definition.pool is None:
        return []
    if definition.pool not in POOLS:
        return [f"pool must be one of {', '.join(map(repr, POOLS))}, not {definition.pool!r}."]
    if definition.pool == ASYNC and not inspect.iscoroutinefunction(definition.function):
        return [
            "pool='async' requires an async def handler. A synchronous one would block the event "
            "loop."
        ]
    return []


def is_text(value: object, max_bytes: int) -> bool:
    """Return whether ``value`` is a string of 1 to ``max_bytes`` that PostgreSQL can store."""
    if not isinstance(value, str) or len(value) > max_bytes or "\x00" in value:
        return False
    try:
        return 1 <= len(value.encode()) <= max_bytes
    except UnicodeEncodeError:
        return False


def queue_problems(queue: object) -> list[str]:
    """Validate a queue name."""
    if isinstance(queue, str) and QUEUE_NAME.fullmatch(queue):
        return []
    return [f"queue must be {QUEUE_NAME_RULE}, not {short_repr(queue)}."]


def priority_problems(priority: object) -> list[str]:
    """Validate a priority."""
    if type(priority) is int and priority in PRIORITIES:
        return []
    return [f"priority must be an integer from -32767 to 32767, not {short_repr(priority)}."]


def _max_attempts_problems(max_attempts: object) -> list[str]:
    if type(max_attempts) is int and 1 <= max_attempts <= MAX_ATTEMPTS:
        return []
    return [f"max_attempts must be an integer from 1 to {MAX_ATTEMPTS}, not {max_attempts!r}."]


def expiry_problems(expires: object) -> list[str]:
    """Validate an expiry that is relative to the job's scheduled time."""
    if isinstance(expires, timedelta) and timedelta(0) < expires <= LONGEST_DURATION:
        return []
    return [
        f"expires must be a positive duration of at most 36525 days, not {short_repr(expires)}."
    ]


def override_problems(
    queue: object | None, priority: object | None, max_attempts: object | None
) -> list[str]:
    """Validate the options that override a default. None means no override."""
    problems = []
    if queue is not None:
        problems += queue_problems(queue)
    if priority is not None:
        problems += priority_problems(priority)
    if max_attempts is not None:
        problems += _max_attempts_problems(max_attempts)
    return problems


def _is_schema(schema: object) -> bool:
    return isinstance(schema, type) and (
        hasattr(schema, "model_validate") or dataclasses.is_dataclass(schema)
    )


def chunked_job_signature(
    name: str, function: Callable[..., Any], schema: type[Any] | None
) -> inspect.Signature:
    """Return the signature used to enqueue one job of a chunk.

    The handler takes a list of jobs, so the schema defines their arguments. Without a schema, any
    keyword arguments are accepted.
    """
    parameters = list(read_signature(function).parameters.values())
    if [parameter.kind for parameter in parameters] != [inspect.Parameter.POSITIONAL_OR_KEYWORD]:
        raise InvalidHandler(
            f"Invalid job {name!r}: with chunk, the handler must take one argument, the list of "
            f"jobs: def {function.__name__}(jobs). Read each job's arguments from job.arguments."
        )
    # A schema that is not a class is reported with the other options.
    if isinstance(schema, type):
        return read_signature(schema)
    anything = inspect.Parameter("arguments", inspect.Parameter.VAR_KEYWORD)
    return inspect.Signature([anything])


def chunk_problems(definition: JobDefinition) -> list[str]:
    """Validate the chunk size, and reject the options that cannot be combined with it."""
    size = definition.chunk
    if size is None:
        return []
    if type(size) is not int or size not in CHUNK_SIZES:
        return [f"chunk must be an integer from 2 to 500, not {short_repr(size)}."]
    others = {
        "atomic": definition.atomic,
        "progress_timeout": definition.progress_timeout is not None,
        f"pool={PROCESSES!r}": definition.pool == PROCESSES,
    }
    return [
        f"chunk cannot be combined with {name}." for name, is_used in others.items() if is_used
    ]
