"""A worker's service threads outlast database errors."""

from __future__ import annotations

from datetime import timedelta
from random import Random

import psycopg

from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.worker.service_thread import ServiceThread
from tests.fixtures.workers import PATIENCE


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
    assert service._outage.failures == 0


def test_a_service_has_stalled_only_if_it_neither_takes_steps_nor_waits_for_work():
    stalls = []

    class Service(ServiceThread):
        def _step(self):
            stalls.append(detector.has_stalled())
            if len(stalls) == 2:
                stalls.append(detector.has_stalled())
                self._note_waiting()
                stalls.extend(detector.has_stalled() for _ in range(2))
                self._stopping.set()

    service = Service(
        "test", session=Session("default", "test"), failure_message="Failed", random=Random(1)
    )
    detector = service.stall_detector(timedelta(0))
    service.start()
    service.join(PATIENCE)

    assert stalls == [False, False, True, False, False]


def test_a_database_error_in_the_cleanup_is_only_logged(caplog):
    class Service(ServiceThread):
        def _step(self):
            self._stopping.set()

        def _before_end(self):
            raise psycopg.OperationalError("connection refused")

    service = Service(
        "test", session=Session("default", "test"), failure_message="Failed", random=Random(1)
    )
    service.start()
    service.join(PATIENCE)

    assert "connection refused" in caplog.text
