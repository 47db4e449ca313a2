"""Unique jobs: which arguments make a job a duplicate, and what happens to a duplicate."""

from __future__ import annotations

import inspect
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from ...conf import LONGEST_DURATION
from ...parsing import short_repr
from ...store import job_rows
from .keys import normalize_names

if TYPE_CHECKING:
    from ..definition import JobDefinition


def unique_names(unique_by: Any, signature: inspect.Signature) -> Any:
    """Return the names of the arguments that identify a duplicate. Defaults to all of them.

    A handler with ``**kwargs`` has no such default. It gets None, which is reported as a problem.
    """
    if unique_by is not None:
        return normalize_names(unique_by)
    parameters = signature.parameters.values()
    if any(parameter.kind is inspect.Parameter.VAR_KEYWORD for parameter in parameters):
        return None
    return tuple(signature.parameters)


def build_key_policy(options: JobDefinition) -> job_rows.KeyPolicy | None:
    """Return a job's key policy, or None for the default: unique while unfinished."""
    if options.debounce is not None:
        return job_rows.KeyPolicy(
            replaces=True, postpones=True, at_most=options.debounce_at_most, is_until_begun=True
        )
    return None if options.unique_for is None else job_rows.KeyPolicy(period=options.unique_for)


def unique_problems(options: JobDefinition) -> list[str]:
    """Validate the uniqueness and debounce options."""
    names = options.unique_by
    is_tuple_of_names = isinstance(names, tuple) and all(isinstance(name, str) for name in names)
    if names is not None and not is_tuple_of_names:
        return [f"unique_by must be an argument name or a list of them, not {short_repr(names)}."]
    durations = {
        name: getattr(options, name) for name in ("unique_for", "debounce", "debounce_at_most")
    }
    declared = {name: value for name, value in durations.items() if value is not None}
    problems = [
        f"{name} must be a positive duration of at most 36525 days, not {short_repr(value)}."
        for name, value in declared.items()
        if not (isinstance(value, timedelta) and timedelta(0) < value <= LONGEST_DURATION)
    ]
    if names is None and ("unique_for" in declared or "debounce" in declared):
        problems.append("set unique_by to the arguments to compare: the handler takes **kwargs.")
    if options.unique_for is not None and options.debounce is not None:
        problems.append("unique_for cannot be combined with debounce.")
    if options.debounce_at_most is not None and options.debounce is None:
        problems.append("debounce_at_most requires debounce.")
    return problems
