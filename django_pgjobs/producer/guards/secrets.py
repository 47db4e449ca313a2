"""Encrypt a job's arguments and scan them for secrets before they are stored."""

from __future__ import annotations

import json
import logging
import re
from functools import cache
from typing import Any, Final

from ...arguments.payloads import encode
from ...arguments.secret_values import find_secret, find_suspect, has_secret_link
from ...arguments.task_arguments import name_arguments
from ...conf import get_settings
from ...definitions.definition import JobDefinition
from ...definitions.django_tasks import positional_values
from ...definitions.privacy.encryption import encrypt_arguments
from ...definitions.privacy.protection import names_to_encrypt
from ...definitions.privacy.removal import (
    REMOVED,
    find_secret_names,
    has_placeholder,
    select_automatic_names,
)
from ...definitions.registry import registry
from ...exceptions import InvalidPayload
from ...schema.job_meta import DATA, read_meta_entry

logger = logging.getLogger("django_pgjobs")

#: In JSON, the end of a string that is no key.
_STRING_VALUE: Final = re.compile(r'"[,\]}]')

_ADVICE: Final = (
    "looks like a password or a key, which would be readable in the database, its replicas and "
    "its backups. Pass a reference to it and look it up when the job runs"
)
_ENCRYPT: Final = "encrypt the argument: @job(encrypt=…)"
_ENCRYPT_TASK: Final = "give the task 'encrypt': True in OPTIONS['tasks'] of its backend in TASKS"


def protect_arguments(
    payload: str, definition: JobDefinition, *, tenant_id: int, has_own_key: bool = False
) -> str:
    """Encrypt the declared arguments of a JSON payload and its secrets, and check the others.

    Raises:
        InvalidPayload: an argument looks like a secret, and ``PGJOBS["SECRETS"]`` is ``refuse``.
            Or it comes from a completed job, and has the placeholder for a removed secret.
        ImproperlyConfigured: there is no key to encrypt with.
    """
    if REMOVED in payload:
        _refuse_removed_secret(
            definition.by_name(json.loads(payload)), "argument", definition.name
        )
    conf = get_settings()
    encrypts_by_default = conf.encrypt and definition.encrypt is None
    if definition.encrypt or encrypts_by_default:
        arguments = json.loads(payload)
        names = names_to_encrypt(definition, arguments, by_default=conf.encrypt)
        if names:
            encrypted = encrypt_arguments(
                arguments, names, job_name=definition.name, tenant_id=tenant_id
            )
            payload = encode(encrypted)
    # Only strings can be secrets, and most jobs take only ids.
    if _STRING_VALUE.search(payload) is None:
        return payload
    if not (secret_names := find_secret_names(payload, definition)):
        return payload
    is_refused = conf.secrets == "refuse" and find_secret(payload) is not None
    names = select_automatic_names(secret_names, definition, has_own_key=has_own_key)
    if names and not is_refused:
        owner: dict[str, Any] = {"job_name": definition.name, "tenant_id": tenant_id}
        payload = encode(encrypt_arguments(json.loads(payload), names, **owner, is_automatic=True))
    _check_readable_arguments(payload, definition)
    return payload


def _check_readable_arguments(payload: str, definition: JobDefinition) -> None:
    if get_settings().secrets != "allow" and (name := find_secret(payload)) is not None:
        remedy = _ENCRYPT_TASK if definition.is_django_task else _ENCRYPT
        _report_secret(f"The argument {name!r} of {definition.name} {_ADVICE}, or {remedy}.", name)
    elif not definition.is_foreign:
        # Links and a task's positional arguments are never refused.
        warn_if_arguments_look_secret(definition.name, json.loads(payload))


def check_meta_for_secrets(meta: str, job_name: str) -> None:
    """Check the project's meta for secrets, since it is never encrypted.

    Raises:
        InvalidPayload: as ``protect_arguments``.
    """
    if REMOVED in meta:
        _refuse_removed_secret(read_meta_entry(meta, DATA, {}), "meta", job_name)
    if get_settings().secrets == "allow" or f'"{DATA}"' not in meta:
        return
    if find_secret(meta) is None and not has_secret_link(meta):
        return
    data = read_meta_entry(meta, DATA, {})
    if (name := find_secret(encode(data))) is not None:
        _report_secret(f"The meta {name!r} of {job_name} {_ADVICE}.", name)
    elif (name := find_suspect(data)) is not None:
        _warn_once(f"The meta {name!r} of {job_name} {_ADVICE}.", "allow")


def warn_if_arguments_look_secret(job_name: str, arguments: dict[str, Any]) -> None:
    """Warn if an argument looks like a secret, in the cases that ``refuse`` doesn't cover."""
    if get_settings().secrets == "allow":
        return
    if (definition := registry.peek(job_name)) and (args := positional_values(arguments)):
        arguments = name_arguments(args, {}, definition.task_parameters) | arguments
    if (name := find_suspect(arguments)) is not None:
        warn_of_secret(job_name, name)


def warn_of_secret(job_name: str, name: str) -> None:
    """Warn once about a secret argument, naming remedies that also suit tasks and events."""
    remedies = "encrypt it with PGJOBS['ENCRYPT'], or expire it with PGJOBS['JOB_RETENTION']"
    _warn_once(f"The argument {name!r} of {job_name} {_ADVICE}, {remedies}.", "allow")


def _refuse_removed_secret(values: dict[str, Any], kind: str, job_name: str) -> None:
    for name, value in values.items():
        if has_placeholder(encode(value)):
            raise InvalidPayload(
                f"The {kind} {name!r} of {job_name} comes from a completed job, whose "
                "passwords and API keys were removed. Enqueue the job with the real value.",
                argument=name,
            )


def _report_secret(problem: str, name: str) -> None:
    if get_settings().secrets == "refuse":
        raise InvalidPayload(problem, argument=name)
    _warn_once(problem, "allow or reject")


@cache
def _warn_once(problem: str, choices: str) -> None:
    """Log a problem. ``choices`` says what the setting can do about it, such as "allow"."""
    logger.warning("%s Set PGJOBS['SECRETS'] to %s such values.", problem, choices)
