"""Encrypt a job's arguments and scan them for secrets before they are stored."""

from __future__ import annotations

import json
import logging
from functools import cache
from typing import Final

from ..conf import get_settings
from ..definitions.arguments.encryption import encrypt_arguments
from ..definitions.arguments.old_workers import guard_payload
from ..definitions.arguments.payloads import encode
from ..definitions.arguments.protection import names_to_encrypt
from ..definitions.arguments.secret_values import find_secret
from ..definitions.definition import JobDefinition
from ..exceptions import InvalidPayload

logger = logging.getLogger("django_pgjobs")

_ADVICE: Final = (
    "looks like a password or a key, which would be readable in the database, its replicas and "
    "its backups. Pass a reference to it and look it up when the job runs"
)


def safeguard(payload: str, definition: JobDefinition, *, tenant_id: int) -> str:
    """Encrypt the declared arguments of a JSON payload, and check the others for secrets.

    The result has the guard of ``old_workers`` if it needs one.

    Raises:
        InvalidPayload: an argument looks like a secret, and ``PGJOBS["SECRETS"]`` is ``refuse``.
        ImproperlyConfigured: there is no key to encrypt with.
    """
    conf, plain = get_settings(), payload
    if definition.encrypt or (conf.encrypt and definition.encrypt is None):
        arguments = json.loads(payload)
        names = names_to_encrypt(definition, arguments, by_default=conf.encrypt)
        if names:
            encrypted = encrypt_arguments(
                arguments, names, job_name=definition.name, tenant_id=tenant_id
            )
            payload = encode(encrypted)
    if conf.secrets != "allow" and (name := find_secret(payload)) is not None:
        advice = f"{_ADVICE}, or encrypt the argument: @job(encrypt=…)."
        _report_secret(f"The argument {name!r} of {definition.name} {advice}", name)
    return guard_payload(payload, plain)


def safeguard_meta(meta: str, job_name: str) -> None:
    """Check the project's meta for secrets, since it is never encrypted.

    Raises:
        InvalidPayload: as ``safeguard``.
    """
    if get_settings().secrets == "allow" or find_secret(meta) is None:
        return
    name = find_secret(encode(json.loads(meta).get("data", {})))
    if name is not None:
        _report_secret(f"The meta {name!r} of {job_name} {_ADVICE}.", name)


def _report_secret(problem: str, name: str) -> None:
    if get_settings().secrets == "refuse":
        raise InvalidPayload(problem, argument=name)
    _warn_once(problem)


@cache
def _warn_once(problem: str) -> None:
    logger.warning("%s Set PGJOBS['SECRETS'] to allow or reject such values.", problem)
