"""Compare a new job's arguments with those that the running job was claimed with.

``context.arguments`` won't do, because the handler and middleware can change those objects.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from ...definitions.arguments.codec import Typed, from_json, untagged
from ...definitions.arguments.encryption import read_arguments
from ...definitions.arguments.objects import own_state, to_data
from ...definitions.arguments.payloads import encode_value
from ...definitions.attempts.context import JobContext, rerun_state
from ...definitions.definition import JobDefinition
from ...exceptions import InvalidPayload, StorageUnavailable
from ...store.enqueue import NewJob
from .equal_values import is_same_value


def has_other_arguments(
    job: NewJob, callers: Sequence[JobContext], definition: JobDefinition
) -> bool:
    """Return whether a job's arguments differ from those of each of some running jobs."""
    try:
        wanted = _wanted(job, definition)
        return all(wanted != _claimed(caller, definition) for caller in callers)
    except StorageUnavailable:
        # An extra run is better than a missed one.
        return True


def has_other_values(job: NewJob, caller: JobContext, definition: JobDefinition) -> bool:
    """Like ``has_other_arguments``, but for a save, whose values the database may have respelled.

    A handler's own code chooses its spelling, so for it, another time zone may be other work.
    """
    try:
        wanted = _wanted(job, definition)
        claimed = _claimed(caller, definition)
    except StorageUnavailable:
        return True
    return not is_same_value(_decoded(wanted), _decoded(claimed))


def _wanted(job: NewJob, definition: JobDefinition) -> dict[str, Any]:
    arguments = read_arguments(job.payload, job_name=job.job_name, tenant_id=job.tenant_id)
    return _comparable(arguments, definition)


def _claimed(caller: JobContext, definition: JobDefinition) -> dict[str, Any]:
    state = rerun_state(caller)
    if state.arguments is None:
        stored = read_arguments(
            state.payload, job_name=caller.name, tenant_id=caller.tenant_id, meta=caller._meta
        )
        upcasted = definition.upcasted(stored, caller.payload_version)
        state.arguments = _comparable(upcasted, definition)
    return state.arguments


def _comparable(arguments: dict[str, Any], definition: JobDefinition) -> dict[str, Any]:
    """Return arguments and defaults as JSON data, because not every type has a useful ``==``."""
    defaults = {
        name: parameter.default
        for name, parameter in definition.signature.parameters.items()
        if parameter.default is not parameter.empty
    }
    data = {}
    for name, value in (defaults | arguments).items():
        # A default may be any object, such as a sentinel.
        with suppress(InvalidPayload):
            encoded = encode_value(Typed(to_data(untagged(value))), name)
            data[name] = (json.loads(encoded), own_state(value))
    return data


def _decoded(comparable: dict[str, Any]) -> dict[str, Any]:
    return {name: (untagged(from_json(data)), state) for name, (data, state) in comparable.items()}
