"""Open, close and probe circuit breakers manually."""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from django.db import transaction

from ...conf import get_connection
from ...definitions.registry import registry
from ...exceptions import OperationError
from ...store.gates.breakers import BreakerChange, change_breaker, declare_breakers
from ..access.actors import Actor, actor_name, require
from ..access.audit import record
from ..all_shards import on_shards_that_accept
from .reasons import as_reason, format_attribution

MANAGE_BREAKER: Final = "django_pgjobs.manage_breaker"


@on_shards_that_accept
def open_breaker(actor: Actor, name: str, *, reason: str = "") -> None:
    """Open a circuit breaker. None of its jobs start until it is closed manually.

    Raises:
        PermissionRequired: the actor may not manage breakers.
        OperationError: no job declares this breaker, or the reason is invalid.
    """
    _change_breaker(actor, name, "open", reason)


@on_shards_that_accept
def close_breaker(actor: Actor, name: str, *, reason: str = "") -> None:
    """Close a circuit breaker. The maintenance process then unblocks its jobs.

    Raises:
        PermissionRequired: the actor may not manage breakers.
        OperationError: no job declares this breaker, or the reason is invalid.
    """
    _change_breaker(actor, name, "closed", reason)


@on_shards_that_accept
def probe_breaker(actor: Actor, name: str, *, reason: str = "") -> None:
    """Let some jobs of an open breaker through now, to see whether they succeed.

    If they do, the breaker closes automatically, even if it was opened manually.

    Raises:
        PermissionRequired: the actor may not manage breakers.
        OperationError: the breaker isn't open.
    """
    require(actor, MANAGE_BREAKER)
    change = BreakerChange(
        name=name,
        from_states=["open"],
        state="half_open",
        reason=format_attribution("Probed", actor, reason),
        changed_by=actor_name(actor),
        pause=timedelta(0),
    )
    with transaction.atomic(using=get_connection().alias):
        if not change_breaker(get_connection(), change):
            raise OperationError(f"Circuit breaker {name!r} is not open, so it can't be probed.")
        record(actor, "probe breaker", name, reason=reason)


def _change_breaker(actor: Actor, name: str, state: str, reason: str) -> None:
    require(actor, MANAGE_BREAKER)
    reason = as_reason(reason)
    text = format_attribution("Opened" if state == "open" else "Closed", actor, reason)
    # Store the declared breakers, because this one has no row yet if no worker has declared it.
    # Pass no ``known`` jobs, so that none is removed from its breaker: only workers do that,
    # because this process may be running older code.
    declare_breakers(get_connection(), registry.breakers(), known=())
    change = BreakerChange(
        name=name,
        from_states=["closed", "open", "half_open"],
        state=state,
        reason=text,
        changed_by=actor_name(actor),
    )
    with transaction.atomic(using=get_connection().alias):
        if not change_breaker(get_connection(), change):
            raise OperationError(f"Circuit breaker {name!r} doesn't exist: no job declares it.")
        record(actor, "open breaker" if state == "open" else "close breaker", name, reason=reason)
