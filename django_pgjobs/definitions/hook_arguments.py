"""The arguments of an ``on_failure`` hook whose job had an older payload version.

Until ``upcast`` has run, nobody knows which of them the hook takes. So it stores them all, and its
meta has the name and the version of that job.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from copy import deepcopy
from typing import Any

from .definition import JobDefinition
from .privacy.protection import select_listed
from .registry import registry


def upcast_for_hook(
    hook: JobDefinition, arguments: dict[str, Any], version: int, older_job: Sequence[Any]
) -> dict[str, Any]:
    """Return the arguments that a hook takes, after its own ``upcast`` or else its job's."""
    job_name, job_version = older_job
    if hook.upcast is not None and version < hook.payload_version:
        arguments = hook.upcasted(arguments, version)
    elif job := registry.find(job_name):
        # The job may have failed because its upcast raises, and its hook must still run.
        with suppress(Exception):
            arguments = job.upcasted(deepcopy(arguments), job_version)
    if (names := hook.parameters) is None:
        return arguments
    return {name: value for name, value in arguments.items() if name in names}


def select_redacted(definition: JobDefinition, names: Collection[str]) -> set[str]:
    """Return the stored arguments that a job redacts, or that a job does whose hook it is."""
    redacted = set(select_listed(definition, names, definition.redact))
    for job in registry:
        hook = job.on_failure if job.redact else None
        while hook is not None:
            if hook.name == definition.name:
                redacted.update(select_listed(job, names, job.redact))
            hook = hook.on_failure
    return redacted
