"""An attempt repeats the write of a step or a cursor until the database accepts it."""

from __future__ import annotations

from contextlib import suppress
from threading import Event

import pytest
from django.db import Error, OperationalError, connection
from psycopg.errors import (
    DeadlockDetected,
    LockNotAvailable,
    SerializationFailure,
    UniqueViolation,
)

from django_pgjobs import JobContext
from django_pgjobs.conf import get_settings
from django_pgjobs.handler import persistence
from django_pgjobs.handler.context import mark_cancelled
from django_pgjobs.store.connections.outages import LONGEST_OUTAGE


@pytest.mark.parametrize(
    ("is_cancelled", "is_stopping", "gives_up"),
    [(False, True, False), (True, False, False), (True, True, True)],
)
def test_only_a_cancelled_job_gives_up_at_a_shutdown(
    monkeypatch, is_cancelled, is_stopping, gives_up
):
    monkeypatch.setattr(persistence, "sleep", lambda seconds: None)
    monkeypatch.setattr(persistence, "monotonic", lambda: 0)
    context = JobContext(id=1, name="n", _stopping=(stopping := Event()))
    errors = [DeadlockDetected() for _ in range(3)]
    if is_cancelled:
        mark_cancelled(context)
    if is_stopping:
        stopping.set()

    def write():
        with connection.copy().wrap_database_errors:
            if errors:
                raise errors.pop()

    with suppress(OperationalError):
        persistence.retry_through_outage(context, write)

    assert bool(errors) is gives_up


@pytest.fixture
def pauses(monkeypatch):
    """Return the pauses between writes, which alone advance the clock."""
    pauses = []
    monkeypatch.setattr(persistence, "sleep", pauses.append)
    monkeypatch.setattr(persistence, "monotonic", lambda: sum(pauses))
    return pauses


def failing(kind, **state):
    wrapper = connection.copy()
    vars(wrapper).update(state)

    def write():
        with wrapper.wrap_database_errors:
            raise kind

    return write


@pytest.mark.parametrize(
    ("kind", "state", "expected"),
    [
        (SerializationFailure, {}, [0, 1]),
        (LockNotAvailable, {}, [0, 1]),
        (UniqueViolation, {}, []),
        (DeadlockDetected, {"in_atomic_block": True}, []),
        (DeadlockDetected, {"connection": object(), "autocommit": False}, []),
    ],
)
def test_a_conflict_is_repeated_only_outside_a_transaction(pauses, kind, state, expected):
    with pytest.raises(Error):
        persistence.retry_write(failing(kind, **state), [0, 1])

    assert pauses == expected


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_cancelled_job_gives_up_after_its_lease_and_another_much_later(pauses, is_cancelled):
    context, limit = JobContext(id=1, name="n"), LONGEST_OUTAGE
    if is_cancelled:
        mark_cancelled(context)
        limit = get_settings().lease_duration.total_seconds()

    with pytest.raises(OperationalError):
        persistence.retry_through_outage(context, failing(DeadlockDetected))

    assert limit <= sum(pauses) <= limit + 1
    assert (pauses[0], max(pauses)) == (0, 1)
