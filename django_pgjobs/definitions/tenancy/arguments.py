"""The ``tenant_by`` option: take a job's tenant from one of its arguments."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, get_args
from uuid import UUID

from ...arguments.codec import Typed
from ...arguments.signatures import parameter_annotation
from ...exceptions import InvalidPayload
from ...parsing import plain, short_repr
from ...parsing.suggestions import suggest
from ...parsing.tenants import UUID_TEXT, HashedTenant, tenant_id_with_key, tenant_problems

if TYPE_CHECKING:
    from ..definition import JobDefinition

_INTEGER: Final = r"0|-?[1-9][0-9]*"


def tenant_by_problems(job: JobDefinition) -> list[str]:
    """Validate the ``tenant_by`` option of a job and of its ``on_failure`` job."""
    name: object = job.tenant_by
    hook = job.on_failure
    if hook is not None and hook.tenant_by not in (None, name):
        return [
            f"on_failure job {hook.name!r} has tenant_by={hook.tenant_by!r}, so this job needs "
            "that too: a hook gets the tenant of the job that failed."
        ]
    if name is None:
        return []
    if not isinstance(name, str) or not name:
        return [f"tenant_by must be the name of one argument, not {short_repr(name)}."]
    parameters = job.call_signature.parameters
    takes_any = any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values())
    if name not in parameters and not takes_any:
        advice = f" {suggest(name, parameters)}" if parameters else ""
        return [f"tenant_by is {name!r}, which is not a parameter of the handler.{advice}"]
    if name in job.redact:
        return [f"redact lists {name!r}, but tenant_by makes it the tenant, which is displayed."]
    return []


def tenant_of_arguments(job: JobDefinition, arguments: Mapping[str, Any]) -> int:
    """Return the tenant in the argument that ``tenant_by`` names, or 0 for none.

    Raises:
        InvalidPayload: the argument is missing, or can't be a tenant.
    """
    name = job.tenant_by
    if name is None or (value := _argument_or_default(job, name, job.by_name(arguments))) is None:
        return 0
    if isinstance(value, str):
        annotation = parameter_annotation(job.annotation_source(name), name)
        tenant = _tenant_from_string(plain(value), annotation)
    else:
        tenant = tenant_id_with_key(value)
    if not isinstance(tenant, int) or tenant_problems(tenant):
        raise InvalidPayload(
            f"The argument {name!r} is the tenant of {job.name}, but this "
            f"{type(value).__name__} is not a tenant. Pass a whole number of at most 63 bits, a "
            "UUID, a non-empty string that fits the parameter's annotation, or None.",
            argument=name,
        )
    return tenant


def hashes_digits(job: JobDefinition) -> bool:
    """Return whether ``tenant_by`` treats "7" as a string to hash, instead of as tenant 7."""
    if job.tenant_by is None:
        return False
    annotation = parameter_annotation(job.annotation_source(job.tenant_by), job.tenant_by)
    return isinstance(_tenant_from_string("7", annotation), HashedTenant)


def tenant_after_edit(
    job: JobDefinition, tenant: int, before: Mapping[str, Any], after: Mapping[str, Any]
) -> int:
    """Return the tenant of edited arguments, or ``tenant`` if the edit names no other one.

    Raises:
        InvalidPayload: the edited argument can't be a tenant.
    """
    name = job.tenant_by
    if name is None or job.by_name(before).get(name, ...) == job.by_name(after).get(name, ...):
        return tenant
    return tenant_of_arguments(job, after)


def _argument_or_default(job: JobDefinition, name: str, arguments: Mapping[str, Any]) -> Any:
    if name in arguments:
        value = arguments[name]
        return value.data if isinstance(value, Typed) else value
    parameter = job.call_signature.parameters.get(name)
    if parameter is None or parameter.default is parameter.empty:
        raise InvalidPayload(
            f"{job.name} takes its tenant from the argument {name!r}, which is missing.",
            argument=name,
        )
    return parameter.default


def _tenant_from_string(text: str, annotation: Any) -> int | None:
    """Convert a string argument to a tenant id, or return None if it can't be one.

    The annotation decides whether digits are an id or are hashed like other text.
    """
    kinds = get_args(annotation) or (annotation,)
    allows_str = str in kinds
    allows_int = int in kinds
    needs_uuid = UUID in kinds and not (allows_str or allows_int)
    try:
        if re.fullmatch(UUID_TEXT, text) or needs_uuid:
            return HashedTenant.of(UUID(text))
        if re.fullmatch(_INTEGER, text) and (allows_int or not allows_str):
            return int(text)
    except ValueError:
        return None
    needs_int = allows_int and not allows_str
    if not text or needs_int:
        return None
    return HashedTenant.of(text)
