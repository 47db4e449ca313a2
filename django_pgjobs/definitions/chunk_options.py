"""The ``chunk`` option: its validation, and the signature used to enqueue chunked jobs."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from ..exceptions import InvalidHandler
from ..parsing import short_repr
from .pools import PROCESSES

if TYPE_CHECKING:
    from .definition import JobDefinition

#: Valid chunk sizes. The maximum is the number of outcomes that a worker records at once.
SIZES: Final = range(2, 501)


def signature_of_jobs(
    name: str, function: Callable[..., Any], schema: type[Any] | None
) -> inspect.Signature:
    """Return the signature used to enqueue one job of a chunk.

    The handler takes a list of jobs, so the schema defines their arguments. Without a schema, any
    keyword arguments are accepted.
    """
    parameters = list(inspect.signature(function).parameters.values())
    if [one.kind for one in parameters] != [inspect.Parameter.POSITIONAL_OR_KEYWORD]:
        raise InvalidHandler(
            f"Invalid job {name!r}: with chunk, the handler must take one argument, the list of "
            f"jobs: def {function.__name__}(jobs). Read each job's arguments from job.arguments."
        )
    # A schema that is not a class is reported with the other options.
    if isinstance(schema, type):
        return inspect.signature(schema)
    anything = inspect.Parameter("arguments", inspect.Parameter.VAR_KEYWORD)
    return inspect.Signature([anything])


def chunk_problems(definition: JobDefinition) -> list[str]:
    """Validate the chunk size, and reject the options that cannot be combined with it."""
    size = definition.chunk
    if size is None:
        return []
    if type(size) is not int or size not in SIZES:
        return [f"chunk must be an integer from 2 to 500, not {short_repr(size)}."]
    others = {
        "atomic": definition.atomic,
        "progress_timeout": definition.progress_timeout is not None,
        f"pool={PROCESSES!r}": definition.pool == PROCESSES,
    }
    return [
        f"chunk cannot be combined with {name}." for name, is_used in others.items() if is_used
    ]
