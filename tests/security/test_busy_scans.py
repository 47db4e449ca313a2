"""A scan of the job tables ends, even if a job arrives after each of its statements."""

from __future__ import annotations

from datetime import timedelta

import pytest
import time_machine
from django.db import connections
from django.utils import timezone

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import Person, erase
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.operations.privacy.sweeping import sweep
from tests.app.jobs import echo

pytestmark = pytest.mark.usefixtures("tables")

ENQUEUE = "SELECT pgjobs_enqueue('other.job', %s::jsonb)"


def run_on_a_busy_site(connection, scan):
    statements = []

    def enqueue_another(execute, sql, *args):
        statements.append(sql)
        assert len(statements) < 400, "The scan chases the new jobs."
        connection.execute(ENQUEUE, ["{}"])
        return execute(sql, *args)

    with connections["default"].execute_wrapper(enqueue_another):
        return scan()


def test_an_erasure_ends(connection):
    echo.enqueue(42)

    assert run_on_a_busy_site(connection, lambda: erase(Person(arguments={"value": 42}))).jobs == 1


def test_an_erasure_finds_a_job_that_arrives_while_it_searches_the_history(connection):
    arriving = ['{"value": 42}']

    def enqueue_once(execute, sql, *args):
        if 'FROM "jobs_completed"' in sql and arriving:
            connection.execute(ENQUEUE, [arriving.pop()])
        return execute(sql, *args)

    with connections["default"].execute_wrapper(enqueue_once):
        assert erase(Person(arguments={"value": 42})).jobs == 1


def test_a_key_rotation_ends(connection, settings):
    old = new_key()
    settings.PGJOBS = {"ENCRYPTION_KEYS": [old], "ENCRYPT": True}
    echo.enqueue(42)
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key(), old]}

    assert run_on_a_busy_site(connection, reencrypt).changed == 1


def test_a_sweep_ends(connection, settings):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": memory}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs", "MAX_PAYLOAD_BYTES": 1000}
    with time_machine.travel(timezone.now() - timedelta(days=3)):
        echo.enqueue("x" * 2000)

    assert run_on_a_busy_site(connection, sweep).used == 1
    assert ActiveJob.objects.count() > 1
