"""Read a claimed job's arguments in the version that its handler takes."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from ...arguments.inputs import from_scheduled_run
from ...arguments.safe_text import restore_safe_text
from ...definitions.definition import JobDefinition
from ...definitions.hook_arguments import upcast_for_hook
from ...definitions.privacy.encryption import read_arguments
from ...definitions.schedules.slots import read_scheduled_slot
from ...schema.job_meta import SAFE_TEXT, read_meta_entry
from ...store.claim.claiming import ClaimedJob


def read_current(
    definition: JobDefinition, job: ClaimedJob, older_job: Sequence[Any] | None
) -> dict[str, Any]:
    """Read the job's arguments and upcast them. Typed objects in them are not rebuilt yet.

    ``older_job`` is the entry ``OLDER_JOB`` of its meta.
    """
    arguments = read_arguments(
        job.payload, job_name=job.job_name, tenant_id=job.tenant_id, meta=job.meta
    )
    if job.meta and (marks := read_meta_entry(job.meta, SAFE_TEXT)):
        arguments = restore_safe_text(arguments, marks, json.loads(job.payload))
    if older_job is not None:
        arguments = upcast_for_hook(definition, arguments, job.payload_version, older_job)
    elif definition.upcast is not None:
        arguments = definition.upcasted(arguments, job.payload_version)
    if job.meta and read_scheduled_slot(job.meta) is not None:
        arguments = from_scheduled_run(definition.receiver, arguments)
    return arguments
