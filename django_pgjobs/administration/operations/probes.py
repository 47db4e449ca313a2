"""Probe a circuit breaker immediately."""

from __future__ import annotations

from datetime import timedelta

from django.db import connections, transaction

from ...conf import get_settings
from ...exceptions import OperationError
from ...store.breakers import BreakerChange, change_breaker
from ..actors import Actor, name_of, require
from ..all_shards import on_shards_that_know
from ..audit import record
from .breakers import MANAGE_BREAKER


@on_shards_that_know
def probe_breaker(actor: Actor, name: str) -> None:
    """Let some jobs of an open breaker through now, to see whether they succeed.

    If they do, the breaker closes automatically, even if it was opened manually.

    Raises:
        PermissionRequired: the actor may not manage breakers.
        OperationError: the breaker isn't open.
    """
    require(actor, MANAGE_BREAKER)
    alias = get_settings().database
    change = BreakerChange(
        name=name,
        from_states=["open"],
        state="half_open",
        reason=f"Probed by {name_of(actor)}.",
        changed_by=name_of(actor),
        pause=timedelta(0),
    )
    with transaction.atomic(using=alias):
        if not change_breaker(connections[alias], change):
            raise OperationError(f"Circuit breaker {name!r} is not open, so it can't be probed.")
        record(actor, "probe breaker", name)
