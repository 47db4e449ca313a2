"""Privileges of the producer's database role: one that may only enqueue doesn't unblock jobs."""

from __future__ import annotations

from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from django.db.backends.base.base import BaseDatabaseWrapper

from ..store.gates.admission import may_unblock

#: The answer for each connection.
_known: WeakKeyDictionary[psycopg.Connection[Any], bool] = WeakKeyDictionary()


def may_unblock_jobs(wrapper: BaseDatabaseWrapper) -> bool:
    """Return whether this role may unblock jobs. If not, maintenance does so within a second."""
    wrapper.ensure_connection()
    connection = wrapper.connection
    if connection not in _known:
        _known[connection] = may_unblock(wrapper)
    return _known[connection]
