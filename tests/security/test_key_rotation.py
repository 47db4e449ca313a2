"""Values that were stored before encryption was turned on, or with an older key."""

from __future__ import annotations

import json

import pytest
from django.db import connections

from django_pgjobs import operations, schedule
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.handler.encryption import RESULT
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.privacy import reencryption
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.store.operations.erasure import erase_jobs
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.app.jobs import echo
from tests.store import rows

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

SECRET = "jane@example.com"


@pytest.fixture(autouse=True)
def _encrypting(settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}


def plain_job(**fields):
    return factories.pending_job(job_name=echo.name, payload={"value": SECRET}, **fields)


def test_jobs_of_any_tenant_are_encrypted_and_counted_across_batches(monkeypatch):
    monkeypatch.setattr(reencryption, "_BATCH", 2)
    for tenant in range(3):
        plain_job(tenant_id=tenant)

    assert reencrypt() == reencryption.Reencryption(changed=3)
    assert [run.result for run in run_jobs()] == [SECRET] * 3


def test_every_kind_of_plain_value_is_encrypted():
    job, value = factories.completed_job(log=SECRET), json.dumps(SECRET)
    factories.JobAttemptFactory(job_id=job.id, log=SECRET)
    rows.add_step(job.id, kind="step", result=value)
    rows.add_message(job.id, payload=value)
    rows.add_outcome(rows.OTHER, rows.OTHER, result=value)
    rows.insert("pgjobs_celery_results", key="a", is_success=True, result=value.encode())

    assert reencrypt() == reencryption.Reencryption(changed=6)


@pytest.mark.parametrize("kind", ["job", "batch"])
def test_the_results_that_a_wait_has_saved_get_the_new_key(settings, kind):
    outcomes = [[7, echo.name, "completed", RESULT.encrypt(7, SECRET), None]]
    rows.add_step(factories.pending_job().id, kind=kind, result=json.dumps(outcomes))
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key(), *settings.PGJOBS["ENCRYPTION_KEYS"]]}

    assert reencrypt().changed == 1


@pytest.mark.parametrize(
    "columns", [{"payload": {"value": SECRET}}, {"result": SECRET}], ids=["arguments", "result"]
)
def test_a_locked_row_is_reported_as_busy(connection, monkeypatch, columns):
    monkeypatch.setattr(reencryption, "_PASSES", 1)
    factories.completed_job(job_name=echo.name, **columns)

    with connection.transaction():
        connection.execute("SELECT FROM jobs_completed FOR UPDATE")
        assert reencrypt() == reencryption.Reencryption(busy=1)


@pytest.mark.parametrize(
    "columns", [{"payload": {"value": SECRET}}, {"result": SECRET}], ids=["arguments", "result"]
)
def test_a_value_that_is_erased_meanwhile_does_not_come_back(columns):
    database = connections["default"]
    ids = [factories.completed_job(job_name=echo.name, **columns).id]

    def erase_before_the_lock(execute, sql, *arguments):
        if "SKIP LOCKED" in sql and ids:
            erase_jobs(database, [ids.pop()])
        return execute(sql, *arguments)

    with database.execute_wrapper(erase_before_the_lock):
        assert reencrypt().changed == 0
    assert ids == []


def test_a_deploy_encrypts_the_arguments_of_a_tenants_schedule(declare):
    schedule(echo, name="daily", cron="@daily", tenant=7, arguments={"value": SECRET})
    stored = CronSchedule.objects.filter(name="daily")

    for _ in ("created", "updated"):
        synchronize(registry)
        assert SECRET not in str(stored.get().payload)
        assert not synchronize(registry)
        stored.update(payload={"value": SECRET})


def test_a_schedule_whose_key_is_lost_can_be_written_again(settings):
    for _ in range(2):
        settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}
        row = operations.put_schedule(
            echo, name="daily", cron="@daily", tenant=7, arguments={"value": SECRET}
        )

    operations.run_schedule(row.pk)

    assert [run.result for run in run_jobs()] == [SECRET]
