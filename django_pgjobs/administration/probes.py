"""Probe a circuit breaker at once."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from django.db import connections, transaction

from ..conf import get_settings
from ..exceptions import OperationError
from ..store.breakers import BreakerChange, change_breaker
from .actors import name_of, require
from .all_shards import on_shards_that_know
from .audit import record
from .operations import MANAGE_BREAKER


@on_shards_that_know
def probe_breaker(actor: Any, name: str) -> None:
    """Let some jobs of an open breaker through now, to see whether they succeed.

    If they do, it closes by itself; also one that was opened by hand.

    Raises:
        PermissionRequired: the actor may not open and close breakers.
        OperationError: it is not open.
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
            raise OperationError(f"The breaker {name!r} is not open.")
        record(actor, "probe breaker", name)
