"""Read the arguments that a stored job's keys are built from."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Protocol

from ...arguments.payloads import encode_value
from ..definition import JobDefinition
from ..privacy.encryption import decrypt_for_keys, read_arguments


class StoredJob(Protocol):
    """A job's row, with its payload as JSON text."""

    @property
    def job_name(self) -> str: ...
    @property
    def tenant_id(self) -> int: ...
    @property
    def payload(self) -> str: ...
    @property
    def payload_version(self) -> int: ...


def gate_arguments(definition: JobDefinition, job: StoredJob) -> dict[str, Any]:
    """Return the encoded arguments from which a job's limits and breaker compute their keys.

    An older payload is upcast first, because the keys refer to the current parameter names.
    """
    payload = decrypt_for_keys(
        job.payload, definition.key_arguments, job_name=job.job_name, tenant_id=job.tenant_id
    )
    arguments = definition.encoded_arguments(payload)
    if arguments and definition.upcast and job.payload_version < definition.payload_version:
        # If the upcast fails, the attempt runs into the same error and reports it.
        with suppress(Exception):
            stored = read_arguments(job.payload, job_name=job.job_name, tenant_id=job.tenant_id)
            current = definition.upcasted(stored, job.payload_version)
            # Encode only the key arguments, because an upcast may return any object for the rest.
            names = current.keys() & definition.key_arguments
            key_arguments = {name: current[name] for name in names}
            return definition.encoded_arguments(encode_value(key_arguments, "arguments"))
    return arguments
