"""The ``encrypt`` and ``redact`` options: which of a job's arguments are encrypted or hidden.

Here, a job's *keys* are the values derived from its arguments for uniqueness, groups, limits and
circuit breakers. They are not encryption keys.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Any, Final

from ..gates.keys import normalize_names

if TYPE_CHECKING:
    from ..definition import JobDefinition

#: The end of two error messages.
_KEY_OPTIONS_TEXT: Final = (
    "tenant_by, group_by, unique_by, a limit or the breaker, whose keys are stored unencrypted"
)


def encrypt_option(value: Any) -> Any:
    """Normalize the ``encrypt`` option to True, False, None, or a tuple of argument names."""
    return value if value is None or isinstance(value, bool) else normalize_names(value)


def names_to_encrypt(job: JobDefinition, names: Iterable[str], *, by_default: bool) -> list[str]:
    """Return which of ``names`` to encrypt. ``by_default`` applies if ``encrypt`` is not set.

    Arguments that are used in keys stay unencrypted, because keys have to be compared. A Django
    task stores all its arguments together, so those in its keys are encrypted with the rest.
    """
    choice = by_default if job.encrypt is None else job.encrypt
    if choice is False:
        return []
    unencrypted_names = names_in_payload_keys(job)
    candidates = [name for name in names if name not in unencrypted_names]
    if choice is True:
        return candidates
    return select_listed(job, candidates, {*choice, *job.stored_names(choice)})


def select_listed(job: JobDefinition, names: Iterable[str], listed: Collection[str]) -> list[str]:
    """Return the stored arguments that an option such as ``encrypt`` covers.

    An argument of an earlier ``payload_version`` that the handler doesn't have may be a listed one
    under its former name, so it is covered too.
    """
    if not listed or job.payload_version == 1:
        return [name for name in names if name in listed]
    signature = job.call_signature
    return [
        name
        for name in names
        if name in listed or not (name in signature.parameters or _takes_any_name(signature))
    ]


def names_in_payload_keys(job: JobDefinition, *, has_own_key: bool = False) -> set[str]:
    """Return those of ``names_in_keys`` that are stored by name, unlike those of a Django task."""
    names = names_in_keys(job, has_own_key=has_own_key)
    return {name for name in names if job.stored_names([name]) == (name,)}


def explain_unencrypted(job: JobDefinition, name: str, *, by_default: bool) -> str:
    """Return why ``names_to_encrypt`` leaves an argument out."""
    if job.encrypt is None and not by_default:
        return "neither encrypt nor ENCRYPT is set"
    if job.encrypt is False:
        return "the job declares encrypt=False"
    if job.has_implied_key:
        return "debounce or unique_for has no unique_by, so all arguments are in the key"
    if name in names_in_keys(job):
        return "unique_by, group_by, tenant_by, a limit or the breaker uses it"
    return "encrypt doesn't list it"


def encrypt_problems(job: JobDefinition, signature: inspect.Signature) -> list[str]:
    """Validate the ``encrypt`` option."""
    choice = job.encrypt
    if choice is None or isinstance(choice, bool):
        names = set(signature.parameters) - names_in_keys(job)
        if choice and signature.parameters and not names:
            return [
                "encrypt would have no effect, because every argument is used in "
                f"{_KEY_OPTIONS_TEXT}."
            ]
        return []
    if not (isinstance(choice, tuple) and all(isinstance(name, str) for name in choice)):
        return [f"encrypt must be True, False or a list of argument names, not {choice!r}."]
    if problems := _name_problems("encrypt", choice, signature):
        return problems
    return [
        f"encrypt lists {name!r}, which is also used in {_KEY_OPTIONS_TEXT}."
        for name in choice
        if name in names_in_keys(job)
    ]


def redact_problems(job: JobDefinition, signature: inspect.Signature) -> list[str]:
    """Validate the ``redact`` option."""
    names: object = job.redact
    if not (isinstance(names, tuple) and all(isinstance(name, str) for name in names)):
        return [f"redact must be a list of argument names, not {names!r}."]
    return _name_problems("redact", names, signature)


def _name_problems(option: str, names: Iterable[str], signature: inspect.Signature) -> list[str]:
    takes_any = _takes_any_name(signature)
    unknown = [name for name in names if name not in signature.parameters and not takes_any]
    if unknown:
        return [f"{option} lists {unknown[0]!r}, which is not a parameter of the handler."]
    return []


def _takes_any_name(signature: inspect.Signature) -> bool:
    parameters = signature.parameters.values()
    return any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters)


def names_in_keys(job: JobDefinition, *, has_own_key: bool = False) -> set[str]:
    """Return the arguments that a job's keys, costs and tenant are derived from.

    ``has_own_key`` means that the caller has passed a key, in place of that of all arguments.
    """
    unique_names = () if has_own_key and job.has_implied_key else job.unique_by or ()
    limit_names = [name for limit in job.limits for name in limit.arguments]
    breaker_names = job.breaker.by if job.breaker else ()
    tenant_names = [job.tenant_by] if job.tenant_by else []
    return {*job.group_by, *unique_names, *limit_names, *breaker_names, *tenant_names}
