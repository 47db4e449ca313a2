"""A worker's service threads outlast database errors."""

from __future__ import annotations

from random import Random

import psycopg

from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.worker.service_thread import ServiceThread
from tests.fix_workers import PATIENCE


def test_a_service_recovers_and_reconnects_after_a_failover(tables):
    used, events = [], []

    class Service(ServiceThread):
        def _step(self):
            used.append(self._session.connection)
            if len(used) == 1:
                raise psycopg.errors.ReadOnlySqlTransaction
            self._stopping.set()

        def _after_error(self):
            events.append("recovered")

        def _before_end(self):
            events.append("ended")

    service = Service(
        "test",
        session=Session("default", "test"),
        failure_message="Failed",
        random=Random(1),
        longest_pause=0,
    )
    service.start()
    service.join(PATIENCE)

    assert events == ["recovered", "ended"]
    assert used[0] is not used[1]
    assert used[1].closed
