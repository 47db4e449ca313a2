"""Rights of a producer's role: one that may only enqueue leaves unblocking to workers."""

from __future__ import annotations

from typing import Any
from weakref import WeakKeyDictionary

import psycopg

from ..store.gates.admission import may_unblock

#: The answer for each connection.
_known: WeakKeyDictionary[psycopg.Connection[Any], bool] = WeakKeyDictionary()


def may_unblock_jobs(wrapper: Any) -> bool:
    """Return whether this process may unblock jobs. If not, maintenance does so within a second.

    Args:
        wrapper: Django's connection, open.
    """
    wrapper.ensure_connection()
    connection = wrapper.connection
    if connection not in _known:
        _known[connection] = may_unblock(wrapper)
    return _known[connection]
