"""Audit log: a row for each act of an operator, in the same transaction as the act."""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from ..conf import get_settings
from ..models import AuditEntry
from .actors import name_of
from .system_actors import SystemActor

#: Ids that are kept of one act.
IDS_AT_MOST: Final = 1_000

_origin: Final[ContextVar[str]] = ContextVar("pgjobs_origin", default="")


@contextmanager
def acting_from(origin: str) -> Iterator[None]:
    """Have the acts of a block recorded as coming from there, and not from this host."""
    token = _origin.set(origin)
    try:
        yield
    finally:
        _origin.reset(token)


def record(
    actor: Any,
    act: str,
    subject: str = "",
    *,
    ids: Sequence[int] | None = None,
    count: int | None = None,
    tenants: Collection[int] | None = None,
    reason: str = "",
    details: Mapping[str, Any] | None = None,
) -> AuditEntry:
    """Write an act into the audit log; return its entry.

    Call it in the transaction of the act, so that neither exists without the other.

    Args:
        actor: a user, or None.
        act: what was done, as in "pause queue".
        subject: the name of what it was done to.
        ids: of the jobs that it has changed.
        count: how many jobs there are, where their ids are not known yet.
        tenants: whom it concerns; None for all. Who is limited to some tenants sees no other acts.
        reason: that the actor gave.
        details: anything else to keep, for JSON.
    """
    kept = {} if ids is None else {"ids": list(ids[:IDS_AT_MOST])}
    entry: AuditEntry = AuditEntry.objects.using(get_settings().database).create(
        actor=name_of(actor),
        origin=_origin.get() or socket.gethostname(),
        act=act,
        subject=subject,
        jobs=count if ids is None else len(ids),
        tenants=None if tenants is None else sorted(tenants),
        reason=reason,
        details=kept | dict(details or {}),
        part_of=actor.entry_id if isinstance(actor, SystemActor) else None,
    )
    return entry
