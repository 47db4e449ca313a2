"""Make an enqueue fail in the database."""

from __future__ import annotations

from contextlib import suppress

import psycopg
import pytest
from django.contrib.auth.models import Group
from django.db import OperationalError, connections, transaction

FILL = "SELECT count(pg_notify('theirs', repeat('x', 7000) || n)) FROM generate_series(1, %s) AS n"
USAGE = "SELECT pg_notification_queue_usage()"


def execute(sql):
    with connections["default"].cursor() as cursor:
        cursor.execute(sql)


def request(other, call):
    """Catch the lock timeout of a call. Return whether it committed, and whether its hook ran."""
    hooks = []
    Group.objects.all().delete()
    with other.transaction(), transaction.atomic():
        other.execute("LOCK jobs_active")
        Group.objects.create(name="order")
        execute("SET LOCAL lock_timeout = '1ms'")
        transaction.on_commit(lambda: hooks.append(True))
        with pytest.raises(OperationalError):
            call()
    return Group.objects.exists(), bool(hooks)


def fill(connection) -> None:
    """Notify until the queue is almost full."""
    for _ in range(1_000):
        with suppress(psycopg.errors.ProgramLimitExceeded):
            connection.execute(FILL, [3])
        if connection.execute(USAGE).fetchone()[0] > 0.9:
            return
    raise AssertionError("The queue is never full.")
