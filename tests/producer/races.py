"""Act at a chosen point of an enqueue or of an attempt."""

from __future__ import annotations

from contextvars import Context
from itertools import count

from django.db import connection as django_connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance
from tests.fixtures.workers import wait_until
from tests.store import calls

WAITERS = "SELECT FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"


def from_outside(request, *arguments):
    """Enqueue during an attempt, but not as its handler."""
    ActiveJob.objects.filter(status="running").update(locked_at="2020-01-01T00:00Z")
    return Context().run(request.enqueue, *arguments)


def wait_for_a_waiter(observer):
    pid = django_connection.connection.info.backend_pid
    wait_until(lambda: observer.execute(WAITERS, [pid]).fetchall(), "the other request waits")


def after_look(number, act):
    """Call ``act`` when replace has looked for its job this many times."""
    looks = count(1)

    def wrapper(execute, sql, params, many, context):
        result = execute(sql, params, many, context)
        if "find_duplicates" in sql and next(looks) == number:
            act()
        return result

    return django_connection.execute_wrapper(wrapper)


def start(connection):
    """Claim the only job, long enough ago that it has certainly started."""
    (job,) = calls.claim_jobs(connection).jobs
    advance("2s")
    return job
