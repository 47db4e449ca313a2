"""Let an integration name the stages that workers run for its jobs. See ``worker/stages/``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from .definition import JobDefinition

Handler = TypeVar("Handler", bound=Callable[..., Any])


def with_worker_stages(path: str) -> Callable[[Handler], Handler]:
    """Mark a handler with the dotted path of an ``IntegrationStages`` class.

    It is a path so that a process that only enqueues doesn't import the worker.
    """

    def mark(handler: Handler) -> Handler:
        vars(handler)["pgjobs_stages"] = path
        return handler

    return mark


def stages_path(definition: JobDefinition) -> str | None:
    """Return the path that a job's handler is marked with, if any."""
    return getattr(definition.function, "pgjobs_stages", None)
