"""An attempt repeats the write of a step or a cursor until the database accepts it."""

from __future__ import annotations

from contextlib import suppress
from threading import Event

import pytest
from django.db import OperationalError, connection
from psycopg.errors import DeadlockDetected

from django_pgjobs import JobContext
from django_pgjobs.definitions.attempts import persistence
from django_pgjobs.definitions.attempts.context import mark_cancelled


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
        persistence.outlast_outage(context, write)

    assert bool(errors) is gives_up
