"""A worker warns of Celery tasks that no worker serves, and never takes them."""

from __future__ import annotations

from datetime import timedelta

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import pause
from django_pgjobs.worker.checkups import Checkup
from django_pgjobs.worker.options import WorkerOptions
from django_pgjobs.worker.startup_checks import StartupChecks
from tests import factories

from . import tasks

pytestmark = pytest.mark.usefixtures("connection", "app")


@pytest.fixture
def checkup():
    row = factories.JobWorkerFactory(queues=["default"])
    return Checkup(get_settings(), registry, row.worker_id, maintains=True)


def warned_queues(caplog):
    return [record.args[0] for record in caplog.records if "--queues" in record.getMessage()]


def test_each_queue_is_reported_once_if_its_tasks_stay_unserved(checkup, caplog):
    tasks.add.delay(1, 2)
    tasks.add.apply_async((1, 2), queue="undeclared")

    assert checkup.check()
    assert warned_queues(caplog) == []
    checkup.check()
    checkup.check()

    assert warned_queues(caplog) == ["celery", "undeclared"]
    assert "celery worker -Q undeclared" in caplog.text
    assert ActiveJob.objects.filter(status="pending", claims=0).count() == 2


@pytest.mark.parametrize(("last_seen", "queues"), [(0, []), (3600, ["celery"])])
def test_only_a_live_worker_serves_a_queue(checkup, caplog, last_seen, queues):
    tasks.add.delay(1, 2)
    checkup.check()
    heartbeat_at = factories.server_now() - timedelta(seconds=last_seen)
    factories.JobWorkerFactory(queues=["celery"], heartbeat_at=heartbeat_at)
    checkup.check()

    assert warned_queues(caplog) == queues


def test_jobs_delayed_tasks_and_paused_queues_are_not_reported(checkup, caplog):
    factories.pending_job(queue_name="video")
    tasks.add.apply_async((1, 2), countdown=3600)
    tasks.add.apply_async((1, 2), queue="paused")
    pause("paused")

    checkup.check()
    checkup.check()

    assert warned_queues(caplog) == []


@pytest.mark.parametrize(
    ("until_empty", "served", "queues"),
    [(True, None, ["celery"]), (True, {"celery": 1}, []), (False, None, [])],
)
def test_a_worker_in_burst_mode_looks_when_it_exits(caplog, until_empty, served, queues):
    tasks.add.delay(1, 2)
    options = WorkerOptions(
        queues=served,
        is_strict=False,
        concurrency=1,
        async_concurrency=1,
        process_concurrency=1,
        settings=get_settings(),
        until_empty=until_empty,
    )
    checks = StartupChecks(worker_id="w", options=options, maintains=False, sends_alerts=False)

    with checks.checkups():
        pass

    assert warned_queues(caplog) == queues
