"""Open and close circuit breakers by hand."""

from __future__ import annotations

from typing import Any, Final

from django.db import transaction

from ...definitions.registry import registry
from ...exceptions import OperationError
from ...store.breakers import BreakerChange, change_breaker, declare_breakers
from ..actors import name_of, require
from ..all_shards import on_shards_that_know
from ..audit import record
from .reasons import as_reason, because
from .selection import connection

MANAGE_BREAKER: Final = "django_pgjobs.manage_breaker"


@on_shards_that_know
def open_breaker(actor: Any, name: str, *, reason: str = "") -> None:
    """Open a breaker by hand: none of its jobs is claimed until it is closed by hand.

    Raises:
        PermissionRequired: the actor may not open breakers.
        OperationError: no job declares such a breaker, or the reason is no text.
    """
    require(actor, MANAGE_BREAKER)
    _change_breaker(actor, name, "open", reason)


@on_shards_that_know
def close_breaker(actor: Any, name: str, *, reason: str = "") -> None:
    """Close a breaker by hand. Maintenance then makes the jobs it holds pending.

    Raises:
        PermissionRequired: the actor may not close breakers.
        OperationError: no job declares such a breaker, or the reason is no text.
    """
    require(actor, MANAGE_BREAKER)
    _change_breaker(actor, name, "closed", reason)


def _change_breaker(actor: Any, name: str, state: str, reason: str) -> None:
    reason = as_reason(reason)
    text = because("Opened" if state == "open" else "Closed", actor, reason)
    # Maybe no worker has declared it yet. Only workers take jobs away from other breakers: this
    # process may have older code.
    declare_breakers(connection(), registry.breakers(), known=())
    change = BreakerChange(
        name=name,
        from_states=["closed", "open", "half_open"],
        state=state,
        reason=text,
        changed_by=name_of(actor),
    )
    with transaction.atomic(using=connection().alias):
        if not change_breaker(connection(), change):
            raise OperationError(
                f"There is no breaker {name!r}: no job declares one of that name."
            )
        record(actor, "open breaker" if state == "open" else "close breaker", name, reason=reason)
