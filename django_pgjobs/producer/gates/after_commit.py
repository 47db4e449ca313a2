"""Unblock jobs after the caller's transaction commits, since it may have opened their gates."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Final
from weakref import WeakKeyDictionary

from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from ...conf import get_settings
from ...store.gates.unblocking import record_changes
from ..guards.privileges import may_unblock_jobs
from ..waking import wake_queues
from .dependents import gates_of_unfinished, mark_parents
from .unblocking import unblock_at_gates

#: How often to try to mark a parent whose row is locked, as by its claim, and the seconds between
#: the tries. The mark tells the parent's worker to unblock the dependents when it finishes.
_TRIES: Final = 10
_PAUSE: Final = 0.01

#: The gates that each connection's transaction has touched. Its first commit hook checks them all.
#: Gates from rolled-back work stay in the set, which is harmless.
_gates_to_check: WeakKeyDictionary[BaseDatabaseWrapper, set[str]] = WeakKeyDictionary()


def unblock_after_commit(gates: Iterable[str]) -> None:
    """Check these gates after the commit. If this process can't, the maintenance process does."""
    gate_names = set(gates)
    if not gate_names:
        return
    alias = get_settings().database
    # Leave a note for the maintenance process, which commits with the caller's writes.
    record_changes(connections[alias], gate_names)
    _gates_to_check.setdefault(connections[alias], set()).update(gate_names)
    # Don't use partial(): Django logs the error of a robust hook by its name, and a partial has
    # none.
    transaction.on_commit(lambda: _unblock(alias), using=alias, robust=True)


def _unblock(alias: str) -> None:
    connection = connections[alias]
    gates = _gates_to_check.pop(connection, None)
    if not gates:
        return
    # Do nothing inside a transaction, where the locks would be held until the caller's next
    # commit.
    if not connection.get_autocommit() or not may_unblock_jobs(connection):
        return
    for _ in range(_TRIES):
        if mark_parents(connection, gates):
            break
        time.sleep(_PAUSE)
    # Skip unfinished parents only after marking them. The mark makes a parent's worker check the
    # gate when the parent finishes.
    gates -= gates_of_unfinished(connection, gates)
    # 0 stands for the tenant that a limit has served last, which isn't known here.
    unblocked = unblock_at_gates(connection, dict.fromkeys(gates, 0))
    wake_queues(connection, unblocked.queues)
