"""Audit log: one row for each operator action, written in the same transaction as the action."""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final, Protocol

from ...models import AuditEntry
from .actors import Actor, actor_name
from .system_actors import SystemActor

#: The maximum number of job ids stored in one entry.
_MAX_IDS: Final = 1_000

_origin: Final[ContextVar[str]] = ContextVar("pgjobs_origin", default="")
_collected: Final[ContextVar[list[AuditEntry] | None]] = ContextVar("pgjobs_entries", default=None)


class _Job(Protocol):
    @property
    def id(self) -> int: ...

    @property
    def tenant_id(self) -> int: ...


@contextmanager
def audit_origin(origin: str) -> Iterator[None]:
    """Record actions in this block as coming from ``origin`` instead of from this host."""
    token = _origin.set(origin)
    try:
        yield
    finally:
        _origin.reset(token)


@contextmanager
def collect_entries() -> Iterator[list[AuditEntry]]:
    """Yield a list that receives the entries that are recorded in this block."""
    entries: list[AuditEntry] = []
    token = _collected.set(entries)
    try:
        yield entries
    finally:
        _collected.reset(token)


def record(
    actor: Actor,
    act: str,
    subject: str = "",
    *,
    ids: Sequence[int] | None = None,
    count: int | None = None,
    tenants: Collection[int] | None = None,
    reason: str = "",
    details: Mapping[str, Any] | None = None,
) -> AuditEntry:
    """Write an audit log entry and return it.

    Call this in the action's transaction, so that neither is committed without the other.

    Args:
        act: the name of the action, such as "pause queue".
        subject: the name of the object it was performed on.
        ids: the jobs that it changed.
        count: the number of jobs, if their ids aren't known yet.
        tenants: the affected tenants; None for all. Limited users see only their tenants' entries.
        details: any other data to store, as JSON.
    """
    id_details = {} if ids is None else {"ids": list(ids[:_MAX_IDS])}
    entry: AuditEntry = AuditEntry.objects.create(
        actor=actor_name(actor),
        origin=_origin.get() or socket.gethostname(),
        act=act,
        subject=subject,
        jobs=count if ids is None else len(ids),
        tenants=None if tenants is None else sorted(tenants),
        reason=reason,
        details=id_details | dict(details or {}),
        part_of=actor.entry_id if isinstance(actor, SystemActor) else None,
    )
    if (entries := _collected.get()) is not None:
        entries.append(entry)
    return entry


def record_jobs(
    actor: Actor, act: str, jobs: Sequence[_Job], reason: str, *, subject: str = "", **details: Any
) -> None:
    """Like ``record``, for the jobs that a statement has changed. Without any, write nothing."""
    if jobs:
        ids = [job.id for job in jobs]
        tenants = {job.tenant_id for job in jobs}
        record(actor, act, subject, ids=ids, tenants=tenants, reason=reason, details=details)
