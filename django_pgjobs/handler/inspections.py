"""Inspections: the stack and log of a running job, and how they are stored on its row."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from ..conf import get_settings
from ..definitions.privacy.encryption import decrypt_arguments, encrypt_arguments
from ..exceptions import EncryptionKeyMissing, UndecodablePayload
from .steps.values import job_may_have_secrets

if TYPE_CHECKING:
    from ..models import ActiveJob

#: The log's name, which is encrypted with it. No argument has this name, so an encrypted log and
#: an encrypted argument can't be swapped.
_LOG: Final = "$log"


@dataclass(frozen=True, slots=True)
class Inspection:
    """What the handler of a running job was doing at one moment.

    Attributes:
        stack: formatted like a traceback, without local variables. Empty if the job is still
            waiting for a slot in its worker.
        log: the handler's latest log lines. None if it has logged nothing, its ``keep_logs`` is
            ``"none"``, or this process lacks the key to decrypt them. A handler that holds the GIL
            in C code can't send its log.
        taken_at: when the worker reported them.
    """

    stack: str
    log: str | None
    taken_at: datetime


def encode_inspection(
    stack: str, log: str | None, *, job_name: str, tenant_id: int
) -> dict[str, Any]:
    """Return what a worker stores. The log may quote arguments, so it may be encrypted."""
    values = {"stack": stack, _LOG: log}
    if log is None or not (get_settings().uses_encryption or job_may_have_secrets(job_name)):
        return values
    return encrypt_arguments(values, [_LOG], job_name=job_name, tenant_id=tenant_id)


def read_inspection(job: ActiveJob) -> Inspection | None:
    """Return the latest inspection of the attempt that is running, if there is one."""
    stored = job.inspection
    if stored is None or stored["fence_token"] != job.fence_token:
        return None
    try:
        log = decrypt_arguments(stored, job_name=job.job_name, tenant_id=job.tenant_id)[_LOG]
    except (EncryptionKeyMissing, UndecodablePayload):
        log = None
    return Inspection(stored["stack"], log, datetime.fromisoformat(stored["taken_at"]))
