"""Secret guard and encryption: what happens to a job's arguments before they are written."""

from __future__ import annotations

import json
import logging
from functools import cache
from typing import Final

from ..conf import get_settings
from ..definitions.arguments.encryption import encrypt_arguments
from ..definitions.arguments.payloads import encode
from ..definitions.arguments.protection import names_to_encrypt
from ..definitions.arguments.secret_values import find_secret
from ..definitions.definition import JobDefinition
from ..exceptions import InvalidPayload

logger = logging.getLogger("django_pgjobs")

_ADVICE: Final = (
    "looks like a password or a key, which would be readable in the database, its replicas and "
    "its backups. Pass a name for it and look it up when the job runs"
)


def safeguard(payload: str, definition: JobDefinition, *, tenant_id: int) -> str:
    """Return the payload to store: what is declared so is encrypted, and the rest has no secrets.

    Args:
        payload: JSON text of the encoded arguments.
        definition: of the job.
        tenant_id: of the job.

    Raises:
        InvalidPayload: an argument looks like a secret, and ``PGJOBS["SECRETS"]`` is ``refuse``.
        ImproperlyConfigured: there is no key to encrypt with.
    """
    conf = get_settings()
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
    return payload


def safeguard_meta(meta: str, job_name: str) -> None:
    """Look for secrets in the project's data beside the arguments, which is never encrypted.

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
    logger.warning("%s PGJOBS['SECRETS'] decides what happens then.", problem)
