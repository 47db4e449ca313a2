"""Count the round trips of an enqueue."""

from __future__ import annotations

from tempfile import TemporaryFile

from django.db import connection

from django_pgjobs.producer.waking import awake
from tests.app.jobs import noop


def count_round_trips(call):
    """Count those of a call that has to look for idle workers."""
    noop.enqueue()
    awake.forget()
    with TemporaryFile() as trace:
        connection.connection.pgconn.trace(trace.fileno())
        try:
            call()
        finally:
            connection.connection.pgconn.untrace()
        trace.seek(0)
        return trace.read().count(b"\tReadyForQuery")
