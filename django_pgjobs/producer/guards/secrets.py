"""Encrypt a job's arguments and scan them for secrets before they are stored."""

from __future__ import annotations

import json
import logging
from functools import cache
from typing import Any, Final

from ...arguments.payloads import encode
from ...arguments.secret_values import find_secret, find_suspect, has_secret_link
from ...arguments.task_arguments import name_arguments
from ...conf import get_settings
from ...definitions.definition import JobDefinition
from ...definitions.django_tasks import DjangoTaskDefinition, positional_values
from ...definitions.privacy.encryption import encrypt_arguments
from ...definitions.privacy.protection import names_to_encrypt
from ...definitions.privacy.removal import REMOVED, has_placeholder
from ...definitions.registry import registry
from ...exceptions import InvalidPayload
from ...schema.job_meta import DATA, read_meta_entry

logger = logging.getLogger("django_pgjobs")

_ADVICE: Final = (
    "looks like a password or a key, which would be readable in the database, its replicas and "
    "its backups. Pass a reference to it and look it up when the job runs"
)
_ENCRYPT: Final = "encrypt the argument: @job(encrypt=…)"


def protect_arguments(payload: str, definition: JobDefinition, *, tenant_id: int) -> str:
    """Encrypt the declared arguments of a JSON payload, and check the others for secrets.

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
    if conf.secrets != "allow" and (name := find_secret(payload)) is not None:
        _report_secret(
            f"The argument {name!r} of {definition.name} {_ADVICE}, or {_ENCRYPT}.", name
        )
    # Weaker signs only ever get a warning. Look for them in a Django task, and in a job that has
    # a link with a secret in it, but not in another framework's task (is_foreign).
    elif not definition.is_foreign and (
        isinstance(definition, DjangoTaskDefinition) or has_secret_link(payload)
    ):
        warn_if_arguments_look_secret(definition.name, json.loads(payload))
    return payload


def check_meta_for_secrets(meta: str, job_name: str) -> None:
    """Check the project's meta for secrets, since it is never encrypted.

    Raises:
        InvalidPayload: as ``protect_arguments``.
    """
    if REMOVED in meta:
        _refuse_removed_secret(read_meta_entry(meta, DATA, {}), "meta", job_name)
    if get_settings().secrets == "allow":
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
