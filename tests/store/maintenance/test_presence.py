"""The statements that record which workers are alive."""

from __future__ import annotations

from datetime import timedelta

from django.db import connection

from django_pgjobs.models import JobWorker
from django_pgjobs.store.maintenance import upkeep
from django_pgjobs.store.maintenance.upkeep import (
    delete_lost_workers,
    delete_worker,
    record_worker,
)
from tests import factories
from tests.factories import WORKER, running_job
from tests.store.access import database_access
from tests.store.rows import HOUR, PAST

__all__ = ["database_access"]

MINUTE = timedelta(minutes=1)
ALIVE = {
    "worker_id": WORKER,
    "hostname": "host",
    "pid": 1,
    "queues": ["default", "mail"],
    "concurrency": 4,
}


class TestPresence:
    """The list of workers."""

    def test_a_worker_is_recorded_and_kept_up_to_date(self):
        record_worker(connection, **ALIVE, running=0)
        first = JobWorker.objects.get()

        record_worker(connection, **ALIVE, running=3)

        worker = JobWorker.objects.get()
        assert (worker.queues, worker.concurrency, worker.running) == (["default", "mail"], 4, 3)
        assert worker.started_at == first.started_at
        assert worker.heartbeat_at > first.heartbeat_at

    def test_a_worker_that_stops_is_removed(self):
        record_worker(connection, **ALIVE, running=0)

        delete_worker(connection, worker_id="worker-b")
        assert JobWorker.objects.exists()
        delete_worker(connection, worker_id=WORKER)
        assert not JobWorker.objects.exists()

    def test_only_an_unresponsive_worker_is_removed(self):
        record_worker(connection, **ALIVE, running=0)

        assert delete_lost_workers(connection, lost_after=MINUTE) == []
        assert delete_lost_workers(connection, lost_after=-MINUTE) == [WORKER]


def test_a_lost_worker_stays_listed_until_its_jobs_are_recovered():
    stopping, crashed = (
        factories.JobWorkerFactory(heartbeat_at=PAST, is_stopping=one).worker_id
        for one in (True, False)
    )
    for worker in (stopping, crashed):
        running_job(worker=worker)
    idle = factories.JobWorkerFactory(heartbeat_at=PAST)

    assert upkeep.delete_lost_workers(connection, lost_after=HOUR) == [idle.pk]


def test_each_heartbeat_stores_what_the_worker_reports():
    fixed = {"worker_id": "a", "hostname": "host", "pid": 7, "concurrency": 4, "release": "v1"}
    for number, name in enumerate("ab", 1):
        values = fixed | {"queues": [name], "channel": name, "slots": {name: {"free": 1}}}
        values |= {"running": number, "memory_bytes": 100 * number}

        assert not upkeep.record_worker(connection, **values)
        assert JobWorker.objects.values(*values).get() == values


def test_a_heartbeat_restores_a_drain_but_does_not_overrule_an_operator():
    values = {"worker_id": "a", "hostname": "a", "pid": 1, "queues": ["a"], "concurrency": 1}
    assert upkeep.record_worker(connection, **values, running=0, is_draining=True)

    JobWorker.objects.update(is_draining=False)

    assert not upkeep.record_worker(connection, **values, running=0, is_draining=True)
