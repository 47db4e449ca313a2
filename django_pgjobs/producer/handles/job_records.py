"""Read a job's *record*: its arguments, attempt number, uid and time of enqueue.

It has a query of its own, because a role that may read a job's status may not read these. The
arguments stay in their stored form until they are asked for, so the rest needs no encryption key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from ...arguments.payloads import encode, is_erased
from ...conf import get_connection
from ...definitions.privacy.encryption import upcast_arguments
from ...definitions.registry import registry
from ...exceptions import UndecodablePayload
from ...handler.uids import derive_uid, epoch_microseconds
from ...store.connections.failures import noting_failure
from .polling import read_job

if TYPE_CHECKING:
    from ...models.jobs import BaseJob

_FIELDS: Final = (
    "job_name",
    "tenant_id",
    "payload",
    "payload_version",
    "meta",
    "attempt",
    "created_at",
)


def read_record(job_id: int) -> BaseJob:
    """Return the record of a job on any shard, or raise JobNotFound."""
    # Models aren't loaded yet when this module is imported.
    from ...models.jobs import ActiveJob, CompletedJob, find_job_in  # noqa: PLC0415

    def find() -> BaseJob | None:
        tables = {model: model.objects.only(*_FIELDS) for model in (ActiveJob, CompletedJob)}
        with noting_failure(get_connection()):
            return find_job_in(tables, job_id)

    return read_job(job_id, find)


def decode_arguments(record: BaseJob) -> dict[str, Any]:
    """Return a job's arguments as its handler would get them, without the defaults."""
    if isinstance(record.payload, dict) and is_erased(record.payload):
        raise UndecodablePayload(f"The arguments of job {record.id} were erased.")
    arguments = upcast_arguments(record, is_for_handler=True)
    definition = registry.find(record.job_name)
    return definition.rebuild_arguments(arguments) if definition else arguments


def uid_of(record: BaseJob) -> str:
    """Return the job's ``context.uid``."""
    return derive_uid(record.id, epoch_microseconds(record.created_at), encode(record.meta))
