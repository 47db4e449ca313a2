"""Round trips of enqueues in autocommit mode, counted in the protocol with BEGIN and COMMIT."""

from __future__ import annotations

from tempfile import TemporaryFile

import pytest
from django.db import connection

from django_pgjobs import enqueue_batch
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.waking import awake
from tests.app.jobs import noop

pytestmark = pytest.mark.usefixtures("tables")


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


@pytest.mark.parametrize(
    "options", [{}, {"priority": 1}, {"group": "g"}, {"group": "g", "idempotency_key": "k"}]
)
def test_a_single_job_takes_one(options):
    assert count_round_trips(noop.using(**options).enqueue) == 1


def test_a_batch_with_a_callback_takes_eight():
    job = noop.prepare()

    assert count_round_trips(lambda: enqueue_batch([job] * 3, on_success=job)) == 8


def test_the_callback_of_an_empty_batch_is_still_unblocked_after_the_commit():
    enqueue_batch([], on_success=noop.prepare())

    assert ActiveJob.objects.get().status == "pending"
