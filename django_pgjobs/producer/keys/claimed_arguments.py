"""Compare a new job's arguments with those that the running job was claimed with.

When a running job enqueues its own unique key, next_runs.py has to know whether it asks for other
work or would only repeat itself. The running job's arguments are decoded again from its payload,
because the handler and middleware can change the objects in ``context.arguments``.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from django.utils.dateparse import parse_date, parse_datetime, parse_duration, parse_time

from ...arguments.codec import Typed, from_json, untagged
from ...arguments.objects import distinguishing_state, to_data
from ...arguments.payloads import encode_value
from ...definitions.definition import JobDefinition
from ...definitions.privacy.encryption import read_arguments
from ...exceptions import InvalidPayload, StorageUnavailable
from ...handler.context import JobContext, rerun_state
from ...store.enqueue import NewJob

#: Parsers by the type to compare with. A model's attribute keeps the text that it was assigned
#: until the row is read again, so one of two equal values may be a string.
_PARSERS: Final[dict[type, Callable[[str], object]]] = {
    int: Decimal,
    float: Decimal,
    Decimal: Decimal,
    UUID: UUID,
    datetime: parse_datetime,
    date: parse_date,
    time: parse_time,
    timedelta: parse_duration,
}


def has_other_arguments(
    job: NewJob, running_jobs: Sequence[JobContext], definition: JobDefinition
) -> bool:
    """Return whether a job's arguments differ from those of every job in ``running_jobs``.

    There are several running jobs if the handler processes a chunk.
    """
    try:
        requested = _requested_arguments(job, definition)
        return all(
            requested != _claimed_arguments(running, definition) for running in running_jobs
        )
    except StorageUnavailable:
        # An extra run is better than a missed one.
        return True


def has_other_saved_values(job: NewJob, running: JobContext, definition: JobDefinition) -> bool:
    """Like ``has_other_arguments``, for an enqueue that saving a model has triggered.

    The database may return an equal value in another form, such as another time zone, so this
    ignores the form. That would be wrong for a handler's own enqueue: its code chooses the form,
    and another time zone may mean other work.
    """
    try:
        requested = _requested_arguments(job, definition)
        claimed = _claimed_arguments(running, definition)
    except StorageUnavailable:
        return True
    return not _is_same_value(_decoded(requested), _decoded(claimed))


def _requested_arguments(job: NewJob, definition: JobDefinition) -> dict[str, Any]:
    arguments = read_arguments(job.payload, job_name=job.job_name, tenant_id=job.tenant_id)
    return _comparable(arguments, definition)


def _claimed_arguments(running: JobContext, definition: JobDefinition) -> dict[str, Any]:
    state = rerun_state(running)
    if state.arguments is None:
        stored = read_arguments(
            state.payload, job_name=running.name, tenant_id=running.tenant_id, meta=running._meta
        )
        upcasted = definition.upcasted(stored, running.payload_version)
        state.arguments = _comparable(upcasted, definition)
    return state.arguments


def _comparable(arguments: dict[str, Any], definition: JobDefinition) -> dict[str, Any]:
    """Map the name of each argument or default to a value that can be compared with ``==``.

    That value is a pair: the argument as JSON data, because not every type has a useful ``==``,
    and any state of its object that the JSON data leaves out.
    """
    defaults = {
        name: parameter.default
        for name, parameter in definition.call_signature.parameters.items()
        if parameter.default is not parameter.empty
    }
    data = {}
    for name, value in (defaults | definition.by_name(arguments)).items():
        # A default may be any object, such as a sentinel.
        with suppress(InvalidPayload):
            # untagged() unwraps the stored data of an object, such as a dataclass.
            encoded = encode_value(Typed(to_data(untagged(value))), name)
            data[name] = (json.loads(encoded), distinguishing_state(value))
    return data


def _decoded(comparable: dict[str, Any]) -> dict[str, Any]:
    """Turn the JSON data in a result of ``_comparable`` back into dates, decimals and so on."""
    return {name: (untagged(from_json(data)), state) for name, (data, state) in comparable.items()}


def _is_same_value(first: Any, second: Any) -> bool:
    """Return whether two decoded arguments are equal once a database has stored them.

    A form gives ``Decimal("19.9")`` and local time, and the row then gives ``Decimal("19.90")``
    and UTC. Text is parsed only if the other value isn't text, so the strings "1.1" and "1.10"
    stay different. Unique keys can't be normalized this way, because there is no second value to
    take the type from.
    """
    # A JSONField returns tuples as lists, and keys as text.
    if isinstance(first, list | tuple) and isinstance(second, list | tuple):
        return len(first) == len(second) and all(map(_is_same_value, first, second))
    if isinstance(first, dict) and isinstance(second, dict):
        return _is_same_value(_sorted_items(first), _sorted_items(second))
    if isinstance(first, AbstractSet) and isinstance(second, AbstractSet):
        return first == second or _is_same_value(sorted(first, key=str), sorted(second, key=str))
    try:
        return _coerce_for_comparison(first, second) == _coerce_for_comparison(second, first)
    except (ValueError, ArithmeticError):
        return bool(first == second)


def _sorted_items(values: dict[Any, Any]) -> list[tuple[Any, Any]]:
    return sorted(values.items(), key=lambda pair: str(pair[0]))


def _coerce_for_comparison(value: object, other: object) -> object:
    """Return a value in a form that can be compared with ``other``."""
    if isinstance(value, str) and (parse := _PARSERS.get(type(other))):
        value = parse(value)
    if isinstance(value, float):
        return Decimal(repr(value))
    if isinstance(value, datetime) and value.tzinfo:
        # In the hour that DST repeats, a time never equals one in another zone.
        return value.astimezone(UTC)
    return value
