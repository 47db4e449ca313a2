"""Retention per queue and per job deletes only those jobs, before their partition is dropped."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from django_pgjobs import enqueue_batch, operations
from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.maintenance.partitions import HistoryPruner
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.models.internal import JobKey
from django_pgjobs.store.steps.step_rows import delete_steps
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import echo, noop

DAY = timedelta(days=1)


@pytest.mark.slow
def test_maintenance_deletes_expired_jobs_with_their_attempts(tables):
    old = {"completed_at": factories.server_now() - 2 * DAY}
    factories.dead_job(queue_name="applicants", **old)
    factories.dead_job(job_name="payslip", **old)
    kept = {factories.dead_job(**old).pk, factories.dead_job(queue_name="applicants").pk}
    factories.pending_job(queue_name="applicants")
    settings = PgJobsSettings(queue_retention={"applicants": DAY}, job_retention={"payslip": DAY})

    assert not Maintainer.from_settings(settings, registry).run_once()

    assert set(CompletedJob.objects.values_list("pk", flat=True)) == kept
    assert set(JobAttempt.objects.values_list("job_id", flat=True)) == kept
    assert ActiveJob.objects.filter(queue_name="applicants").exists()


def test_a_job_is_kept_while_it_has_dependents_or_is_locked(connection, connect):
    later = noop.using(delay=DAY)
    enqueue_batch([echo.prepare(), later.prepare()], on_success=noop.prepare())
    later.using(after=echo.enqueue()).enqueue()
    locked, free = echo.enqueue(), echo.enqueue()
    run_jobs()
    redrive = connect(autocommit=False)
    redrive.execute("SELECT FROM jobs_completed WHERE id = %s FOR UPDATE", [locked.id])
    pruner = HistoryPruner(queue_retention={"default": -DAY}, job_retention={echo.name: -DAY})

    assert pruner.run_once(connection, batch_size=10).touched == [free.id]


@pytest.mark.parametrize("given", [DAY, {"a": 7}, {7: DAY}, {"a": 0 * DAY}, {"a": 91 * DAY}])
def test_an_impossible_retention_is_rejected(given):
    with pytest.raises(ImproperlyConfigured, match="JOB_RETENTION"):
        PgJobsSettings(job_retention=given)


@pytest.fixture
def recall(db, declare):
    @declare(unique_for="30 days")
    def recall(email): ...

    return recall


@pytest.mark.parametrize("how", ["unfinished", "finished", "partition"])
def test_a_deleted_job_takes_only_its_own_key_along(recall, how):
    gone = recall.enqueue("ann@example.com")
    if how != "unfinished":
        run_jobs()
    between = factories.server_now()
    kept = recall.enqueue("bob@example.com")

    if how == "partition":
        run_jobs()
        delete_steps(connections["default"], starts_at=None, ends_at=between)
    else:
        operations.purge([gone.id])

    assert [key.job_id for key in JobKey.objects.filter(job_name=recall.name)] == [kept.id]


def test_a_key_that_has_passed_to_another_job_stays(recall):
    gone = recall.enqueue("ann@example.com")
    operations.cancel([gone.id])
    recall.enqueue("ann@example.com")
    run_jobs()

    operations.purge([gone.id])

    assert not recall.enqueue("ann@example.com").created


def test_successes_can_expire_before_failures(connection):
    old = {"completed_at": factories.server_now() - 2 * DAY}
    factories.dead_job(job_name="poll", **old)
    factories.cancelled_job(job_name="poll", **old)
    factories.completed_job(job_name="poll")
    factories.completed_job(job_name="pay", **old)
    gone = factories.completed_job(job_name="poll", **old)
    pruner = HistoryPruner(queue_retention={}, job_retention={}, success_retention={"poll": DAY})

    assert pruner.run_once(connection, batch_size=10).touched == [gone.id]
