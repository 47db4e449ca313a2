"""An exception in a task's ``throws`` is a failure for Celery, but no incident."""

from __future__ import annotations

import logging
import signal

import pytest
from celery import chord
from celery.exceptions import ChordError

from django_pgjobs.models import JobAttempt
from django_pgjobs.models.internal import JobStatistic
from django_pgjobs.observability.status.health_report import report_health
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url

from . import tasks, test_celery_worker
from .test_worker import configure, error_of

events, start = test_celery_worker.events, test_celery_worker.start


def is_reported(name):
    return any(name in problem for problem in report_health(["default"])["problems"])


@pytest.mark.usefixtures("tables")
@pytest.mark.parametrize(("throws", "is_incident"), [((LookupError,), False), ((OSError,), True)])
def test_only_other_errors_are_incidents(monkeypatch, caplog, admin_client, throws, is_incident):
    monkeypatch.setattr(tasks.fail, "throws", throws)
    tasks.fail.delay()
    tasks.fail.delay()

    run, _ = run_jobs(raise_errors=False)

    assert is_reported("shop.fail") == is_incident
    assert any(one.levelno >= logging.WARNING for one in caplog.records) == is_incident
    assert JobAttempt.objects.exclude(fingerprint=None).exists() == is_incident
    page = admin_client.get(url("completedjob", "change", run.id)).text
    assert "no such order" in page
    assert ("fingerprint=" in page) == is_incident


@pytest.mark.process
@pytest.mark.slow
def test_celery_still_sees_the_failure(app, processes, start, events):
    configure(processes, imports=[f"{__package__}.throwing"])
    worker = start("--concurrency=1")
    alone = tasks.fail.apply_async(link_error=tasks.on_error.s())
    together = chord([tasks.fail.s(), tasks.add.s(1, 2)], tasks.total.s(), app=app).delay()
    tasks.rejected.delay(requeue=False)

    processes.wait_until_empty()
    worker.send(signal.SIGTERM)

    assert worker.wait() == 0
    assert isinstance(error_of(alone), KeyError)
    assert isinstance(error_of(together), ChordError)
    assert len(events("errback")) == 1
    assert (is_reported("shop.fail"), is_reported("shop.rejected")) == (False, True)
    assert {one.job_name for one in JobStatistic.objects.filter(kind="dead")} == {"shop.rejected"}
