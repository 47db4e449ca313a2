"""Detect a decorator above ``@job``, which workers skip: they call the undecorated function.

A decorator that doesn't use ``functools.wraps`` goes unnoticed, but leaves nothing to enqueue.
"""

from __future__ import annotations

import sys
from inspect import getattr_static, unwrap
from typing import Any

from ...definitions.definition import JobDefinition


def is_wrapped(definition: JobDefinition) -> bool:
    """Return whether the name of a job's function is bound to a wrapper around the job."""
    # The app registry is not ready when the checks import this module.
    from ..jobs import JobRequest  # noqa: PLC0415

    named_object: Any = sys.modules.get(definition.function.__module__)
    for name in definition.function.__qualname__.split("."):
        named_object = getattr_static(named_object, name, None)
    if type(named_object) is staticmethod:
        named_object = named_object.__func__

    def is_job(value: object) -> bool:
        # Not isinstance(), because a proxy poses as the job.
        return issubclass(type(value), JobRequest)

    innermost = unwrap(named_object, stop=is_job)
    return innermost is not named_object and getattr(innermost, "definition", None) is definition
