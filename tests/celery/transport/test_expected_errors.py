"""An exception in a task's ``throws`` is a failure for Celery, but no incident."""

from __future__ import annotations

import logging
import signal
from datetime import timedelta

import pytest
from celery import chord
from celery.exceptions import ChordError
from django.db import connection

from django_pgjobs import operations
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.models.internal import JobStatistic
from django_pgjobs.monitoring.status.health_report import report_health
from django_pgjobs.states import EXPECTED_FINGERPRINT
from django_pgjobs.store.monitoring.errors import list_dead_jobs
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.celery.transport.workers import configure, error_of, events, start
from tests.factories import CompletedJobFactory

from . import tasks

__all__ = ["events", "start"]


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


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_chord_logs_no_error_for_an_expected_one(db, app, monkeypatch, caplog, is_cancelled):
    monkeypatch.setattr(tasks.fail, "throws", (LookupError,))
    result = chord([tasks.fail.s(), tasks.add.s(1, 2)], tasks.total.s(), app=app).delay()
    if is_cancelled:
        operations.purge(ActiveJob.objects.get(job_name="shop.fail").pk)

    run_jobs(raise_errors=False)

    assert isinstance(result.result, ChordError)
    assert any(one.levelno >= logging.ERROR for one in caplog.records) == is_cancelled


def count_history_reads():
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables "
            "WHERE relname ~ '^jobs_completed_'"
        )
        return cursor.fetchone()[0]


def test_health_finds_an_incident_behind_expected_errors_without_reading_them(db):
    first = CompletedJobFactory(status="dead", fingerprint="f0")
    dead = {"status": "dead", "completed_at": first.completed_at, "fence_token": 1}
    CompletedJob.objects.bulk_create(
        CompletedJobFactory.build(id=first.id + number, fingerprint=fingerprint, **dead)
        for number, fingerprint in enumerate(
            [*[EXPECTED_FINGERPRINT] * 2000, "0a", "0a", *[EXPECTED_FINGERPRINT] * 9], 1
        )
    )
    with connection.cursor() as cursor:
        cursor.execute("ANALYZE jobs_completed")
    before = count_history_reads()

    found = list_dead_jobs(connection, within=timedelta(days=1), most=10, limit=10)

    assert [(one.fingerprint, one.jobs) for one in found] == [("0a", 2), ("f0", 1)]
    assert count_history_reads() - before < 100


@pytest.mark.exhaustive
def test_until_empty_exits_with_success(processes, events):
    configure(processes, imports=[f"{__package__}.throwing"], worker_pool="threads")
    result = tasks.fail.delay()

    assert processes.worker("--queues=celery", "--until-empty").wait() == 0
    assert result.state == "FAILURE"


@pytest.mark.exhaustive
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
