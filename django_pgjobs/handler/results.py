"""Read the results of finished jobs, including those that could not be stored.

A result is stored as JSON, which may be encrypted. If the handler returned a pydantic model, a
dataclass or an enum member, only its data is stored, and the handler's return annotation says
which class to rebuild.

Two things can go wrong: the result wasn't stored, as when it was too large, or its data no longer
fits the class. Reading it then raises ResultNotStored.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from django.db import connections

from ..adapters.pickles import unpickled_with_defaults
from ..arguments.codec import Typed
from ..arguments.dict_order import has_several_keys, restore_order
from ..arguments.payloads import allowing_nul, decode_stored, not_stored_reason
from ..arguments.safe_text import SAFE_BESIDE_NOTE, SAFE_NOTE, with_safe_text
from ..conf import get_connection
from ..definitions.registry import registry
from ..exceptions import InvalidPayload, ResultNotStored
from ..schema.job_meta import RESULT_ORDER
from ..store.execute import JobId
from ..store.gates.dependencies import EndedParent, read_parents
from ..store.history import read_result_orders
from .encryption import RESULT
from .typed_results import decode_typed, is_typed, rebuild_returned, restore_enum_members


@unpickled_with_defaults
@dataclass(frozen=True, slots=True)
class Misfit:
    """Replaces a result that no longer fits its class. Reading that result raises an error."""

    reason: str
    data: Any = field(default=None, repr=False)


def raise_if_not_stored(job_id: int, reason: str | None) -> None:
    """Raise ResultNotStored if ``reason``, which says why the result wasn't stored, is given."""
    if reason is not None:
        raise ResultNotStored(
            f"Job {job_id} is completed, but its result was not stored: {reason}"
        )


def stored_result(job: Any) -> Any:
    """Return the result in a job's row, with its keys in the order in which they were returned."""
    meta = getattr(job, "meta", None)
    order = meta.get(RESULT_ORDER) if isinstance(meta, dict) else None
    return restore_order(getattr(job, "result", None), order)


def with_key_orders(results: Mapping[JobId, Any], database: str) -> dict[JobId, Any]:
    """Like ``stored_result``, for results by job id. Only those with dicts cost a query."""
    ordered = dict(results)
    if ids := [job_id for job_id, result in results.items() if has_several_keys(result)]:
        for job_id, order in read_result_orders(connections[database], ids).items():
            ordered[job_id] = restore_order(results[job_id], order)
    return ordered


def decode_result(job_id: int, stored: Any) -> Any:
    """Decrypt a result, given as parsed JSON, and return it without rebuilding its objects.

    Raises:
        EncryptionKeyMissing: this process lacks the encryption key.
        UndecodablePayload: the stored value is malformed or was modified.
    """
    return decode_stored(RESULT.decrypt(job_id, stored))


def rebuild_result_or_misfit(job_id: int, stored: Any, job_name: str) -> Any:
    """Decrypt a result and rebuild its objects, which runs their validators.

    Return a Misfit if the data no longer fits its class.
    """
    return rebuild_decrypted_result(job_id, RESULT.decrypt(job_id, stored), job_name)


def rebuild_decrypted_result(job_id: int, decrypted: Any, job_name: str) -> Any:
    """Convert a decrypted result to what the handler returned, or to a Misfit."""
    # The handler returned a pydantic model, a dataclass or an enum member.
    if is_typed(decrypted):
        return _rebuild(job_id, job_name, decrypted)
    data = decode_stored(decrypted)
    if data is not None and (job := registry.find(job_name)):
        # Members of enums such as TextChoices were stored as plain values, so restore them.
        return restore_enum_members(job.function, data)
    return data


def _rebuild(job_id: int, job_name: str, decrypted: Any) -> Any:
    """Build the returned object from its data. If that fails, return a Misfit."""
    typed = decode_typed(decrypted)
    if positions := typed.notes.get(SAFE_NOTE):
        with allowing_nul():
            return with_safe_text(typed.data, positions)
    if positions := typed.notes.pop(SAFE_BESIDE_NOTE, None):
        with allowing_nul():
            typed = Typed(with_safe_text(Typed(typed.data), positions).data, typed.notes)
    if (definition := registry.find(job_name)) is None:
        return typed.data
    try:
        return rebuild_returned(definition.function, typed)
    except InvalidPayload as error:
        # Decode it again, because a validator may have changed the data.
        return Misfit(str(error), decode_typed(decrypted).data)


def raise_if_misfit(job_id: int, loaded: Any) -> Any:
    """Return a rebuilt result unchanged, or raise ResultNotStored if it is a Misfit."""
    if isinstance(loaded, Misfit):
        error = ResultNotStored(
            f"Job {job_id} is completed, but what it stored no longer fits its return "
            f"annotation, so read this exception's data attribute. {loaded.reason}"
        )
        error.data = loaded.data
        raise error
    return loaded


def read_result(job_id: int, stored: Any, job_name: str = "") -> Any:
    """Decrypt a result and rebuild its objects. This never returns a ``Misfit``.

    Raises:
        ResultNotStored: the result wasn't stored, or doesn't fit the return annotation.
    """
    raise_if_not_stored(job_id, not_stored_reason(stored))
    return raise_if_misfit(job_id, rebuild_result_or_misfit(job_id, stored, job_name))


class _ParentWithoutResult(EndedParent):
    """Raises only when its result is read, so that a job that needs just the status can run."""

    # The constructor's arguments: the id, the job name, and why the result can't be read.
    _arguments: tuple[JobId, str, str]

    def __init__(self, job_id: JobId, name: str, reason: str) -> None:
        fields = {"id": job_id, "name": name, "status": "completed", "error": None}
        for attribute, value in {**fields, "_arguments": (job_id, name, reason)}.items():
            object.__setattr__(self, attribute, value)

    @property
    def result(self) -> Any:
        reason = self._arguments[-1]
        # This always raises, because there is a reason.
        raise_if_not_stored(self.id, reason)

    @property
    def has_result(self) -> bool:
        return False

    # The inherited versions of these methods would read the result.

    def __repr__(self) -> str:
        return f"<EndedParent {self.id} {self.name}: {self.status}, result not stored>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _ParentWithoutResult) and self._arguments == other._arguments

    def __hash__(self) -> int:
        return hash(self._arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self._arguments


class _ParentWithMisfit(_ParentWithoutResult):
    """A parent whose result no longer fits its class. Reading the result raises, with its data."""

    _data: Any

    def __init__(self, job_id: JobId, name: str, reason: str, data: Any = None) -> None:
        super().__init__(job_id, name, reason)
        object.__setattr__(self, "_data", data)

    @property
    def result(self) -> Any:
        reason = self._arguments[-1]
        # This always raises, because it is given a Misfit.
        raise_if_misfit(self.id, Misfit(reason, self._data))

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (*self._arguments, self._data)


class _UnsuccessfulChild(_ParentWithoutResult):
    """An awaited job that is dead or cancelled. None as its result could pass for a success."""

    def __init__(self, job_id: JobId, name: str, status: str, error: str | None) -> None:
        super().__init__(job_id, name, status)
        object.__setattr__(self, "status", status)
        object.__setattr__(self, "error", error)

    @property
    def result(self) -> Any:
        raise ResultNotStored(
            f"Job {self.id} is {self.status}, so it has no result. Check has_result first."
        )

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (*self._arguments, self.error)


def decode_child(
    job_id: JobId, name: str, status: str, stored: Any, error: str | None
) -> EndedParent:
    """Like ``decode_parent``, for a wait. Reading the result raises unless there is one."""
    if status != "completed":
        return _UnsuccessfulChild(job_id, name, status, error)
    return decode_parent(job_id, name, status, stored, error)


def decode_parent(
    job_id: JobId, name: str, status: str, stored: Any, error: str | None
) -> EndedParent:
    """Return a job's outcome for a job that waited for it. ``stored`` is parsed JSON."""
    if (reason := not_stored_reason(stored)) is not None:
        return _ParentWithoutResult(job_id, name, reason)
    result = rebuild_result_or_misfit(job_id, stored, name)
    if isinstance(result, Misfit):
        return _ParentWithMisfit(job_id, name, result.reason, result.data)
    return EndedParent(job_id, name, status, result, error)


def load_parents(job_id: int, predecessor: str | None = None) -> list[EndedParent]:
    """Return the outcomes of the jobs that this job waited for, ordered by id.

    ``predecessor`` is the id of a job with the same unique key that was being cancelled. We added
    that dependency ourselves, so it is left out.

    Raises:
        LookupError: one of them is no longer in the history.
    """
    connection = get_connection()
    rows = read_parents(connection, job_id)
    stored = {row.id: json.loads(row.result or "null") for row in rows}
    results = with_key_orders(stored, connection.alias)
    parents = []
    for row in rows:
        if str(row.id) == predecessor:
            continue
        if row.status is None:
            raise LookupError(
                f"Job {job_id} depends on job {row.id}, which is no longer in the history: "
                "it was redriven, or its row was deleted."
            )
        parents.append(decode_parent(row.id, row.name, row.status, results[row.id], row.error))
    return parents
