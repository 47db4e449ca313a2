"""Encryption policy: the arguments to encrypt, by a job's declaration or by the setting."""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Sequence
from typing import Any, Protocol

from ..gates.breakers import Breaker
from ..gates.keys import names_of
from ..gates.limits import Limit


class ProtectedJob(Protocol):
    """The options of ``@job`` that this is about; see :class:`JobDefinition`."""

    @property
    def encrypt(self) -> Any: ...

    @property
    def group_by(self) -> Any: ...

    @property
    def unique_by(self) -> Any: ...

    @property
    def limits(self) -> Sequence[Limit]: ...

    @property
    def breaker(self) -> Breaker | None: ...


def encrypt_option(value: Any) -> Any:
    """Return the option ``encrypt``: True, False, None, or the names of arguments as a tuple."""
    return value if value is None or isinstance(value, bool) else names_of(value)


def names_to_encrypt(job: ProtectedJob, names: Iterable[str], *, by_default: bool) -> list[str]:
    """Return which of a job's arguments to encrypt.

    Those that its keys are made of stay as they are: keys are compared, and so readable.

    Args:
        job: its declaration.
        names: of the arguments given.
        by_default: encrypt those of a job whose declaration does not say it.
    """
    choice = by_default if job.encrypt is None else job.encrypt
    if choice is False:
        return []
    readable = _names_in_keys(job)
    return [name for name in names if name not in readable and (choice is True or name in choice)]


def encrypt_problems(job: ProtectedJob, signature: inspect.Signature) -> list[str]:
    """Return what is wrong with the option ``encrypt``."""
    choice = job.encrypt
    if choice is None or isinstance(choice, bool):
        names = set(signature.parameters) - _names_in_keys(job)
        if choice and signature.parameters and not names:
            return ["encrypt would leave all arguments readable, as its keys are made of them."]
        return []
    if not (isinstance(choice, tuple) and all(isinstance(name, str) for name in choice)):
        return [f"encrypt must be True, False or names of arguments, not {choice!r}."]
    takes_any = any(one.kind is one.VAR_KEYWORD for one in signature.parameters.values())
    unknown = [name for name in choice if name not in signature.parameters and not takes_any]
    if unknown:
        return [f"encrypt names {unknown[0]!r}, which is no argument of the handler."]
    return [
        f"encrypt and a key name {name!r}: keys are compared, so that its value is readable there."
        for name in choice
        if name in _names_in_keys(job)
    ]


def _names_in_keys(job: ProtectedJob) -> set[str]:
    of_limits = [name for limit in job.limits for name in limit.arguments]
    of_breaker = job.breaker.by if job.breaker else ()
    return {*job.group_by, *(job.unique_by or ()), *of_limits, *of_breaker}
