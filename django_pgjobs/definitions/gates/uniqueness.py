"""Unique jobs: which arguments make two jobs the same, and what becomes of the second."""

from __future__ import annotations

import inspect
from datetime import timedelta
from typing import Any, Protocol

from ...conf import LONGEST_DURATION
from ...store.enqueue import KeyPolicy
from .keys import names_of


class UniqueOptions(Protocol):
    """The options of ``@job`` that are about equal jobs; see :class:`JobDefinition`."""

    @property
    def unique_by(self) -> Any: ...

    @property
    def unique_for(self) -> timedelta | None: ...

    @property
    def debounce(self) -> timedelta | None: ...

    @property
    def debounce_at_most(self) -> timedelta | None: ...


def unique_names(unique_by: Any, signature: inspect.Signature) -> Any:
    """Return the arguments by which jobs are compared: all of them where ``unique_by`` is None."""
    if unique_by is not None:
        return names_of(unique_by)
    parameters = signature.parameters.values()
    if any(parameter.kind is inspect.Parameter.VAR_KEYWORD for parameter in parameters):
        return None
    return tuple(signature.parameters)


def policy_of(options: UniqueOptions) -> KeyPolicy | None:
    """Return the policy of a job's keys; None for the simple one, which is: while unfinished."""
    if options.debounce is not None:
        return KeyPolicy(
            replaces=True, postpones=True, at_most=options.debounce_at_most, is_until_begun=True
        )
    return None if options.unique_for is None else KeyPolicy(period=options.unique_for)


def unique_problems(options: UniqueOptions) -> list[str]:
    """Return what is wrong with the options of a unique job."""
    names = options.unique_by
    if names is not None and not (
        isinstance(names, tuple) and all(isinstance(name, str) for name in names)
    ):
        return [f"unique_by must be the name of an argument, or several, not {names!r}."]
    durations = {
        name: getattr(options, name) for name in ("unique_for", "debounce", "debounce_at_most")
    }
    given = {name: value for name, value in durations.items() if value is not None}
    problems = [
        f"{name} must be a timedelta above 0 and of at most 36525 days, not {value!r}."
        for name, value in given.items()
        if not (isinstance(value, timedelta) and timedelta(0) < value <= LONGEST_DURATION)
    ]
    if given and names is None:
        problems.append(
            "unique_by has to name the arguments that count, as the handler takes any."
        )
    if options.unique_for is not None and options.debounce is not None:
        problems.append("give unique_for or debounce, not both.")
    if options.debounce_at_most is not None and options.debounce is None:
        problems.append("debounce_at_most bounds what debounce does: give that too.")
    return problems
