"""Count the round trips of an enqueue."""

from __future__ import annotations

from tempfile import TemporaryFile

from django.db import connection

from django_pgjobs.producer.waking import awake
from django_pgjobs.store.cached_plans import forget_cached_plans
from tests.app.jobs import noop


def count_round_trips(call):
    """Count those of a call that has to look for idle workers."""
    noop.enqueue()
    awake.forget()
    # A connection looks for a cached plan once, which may otherwise happen in this call.
    forget_cached_plans()
    with TemporaryFile() as trace:
        connection.connection.pgconn.trace(trace.fileno())
        try:
            call()
        finally:
            connection.connection.pgconn.untrace()
        trace.seek(0)
        return trace.read().count(b"\tReadyForQuery")
