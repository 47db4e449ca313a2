"""With DEBUG, the first enqueue says that no worker is running."""

from __future__ import annotations

from threading import Lock, Thread

import pytest
from django.core.signals import request_started
from django.db import connection, transaction
from django.test.utils import _TestState

from django_pgjobs import embedded, enqueue_many, job
from django_pgjobs.models import ActiveJob
from django_pgjobs.producer.guards import mistakes
from tests import factories

pytestmark = pytest.mark.django_db(transaction=True)


@job(name="tests.hinted")
def hinted():
    pass


class PatientThread(Thread):
    def join(self, timeout=None):
        super().join()


@pytest.fixture(autouse=True)
def development(settings, monkeypatch):
    """Look like a new process that isn't a test run."""
    settings.DEBUG = True
    check = Lock()
    for module in (mistakes, embedded):
        monkeypatch.setattr(module, "worker_check", check)
    # However slow the machine is.
    monkeypatch.setattr(mistakes, "Thread", PatientThread)
    monkeypatch.delattr(_TestState, "saved_data")


@pytest.fixture
def hints(caplog):
    return lambda: sum("pgjobs_worker" in message for message in caplog.messages)


@pytest.mark.parametrize("enqueue", [hinted.enqueue, lambda: enqueue_many([hinted.prepare()])])
def test_only_the_first_enqueue_hints(hints, enqueue):
    factories.JobWorkerFactory(heartbeat_at="2020-01-01T00:00Z")

    enqueue()
    enqueue()

    assert hints() == 1


def test_the_hint_uses_no_commit_hook(hints):
    with transaction.atomic():
        hinted.enqueue()

        assert connection.run_on_commit == []
    assert hints() == 1


def test_no_hint_without_debug(hints, settings):
    settings.DEBUG = False
    hinted.enqueue()

    assert (hints(), mistakes.worker_check.locked()) == (0, False)


def test_no_hint_in_a_test_run(hints, monkeypatch):
    monkeypatch.setattr(_TestState, "saved_data", None, raising=False)
    hinted.enqueue()

    assert hints() == 0


def test_no_hint_beside_a_worker(hints):
    factories.JobWorkerFactory()
    hinted.enqueue()

    assert hints() == 0


def test_no_hint_before_an_embedded_worker_has_started(hints, monkeypatch):
    monkeypatch.setattr("signal.signal", lambda *args: None)
    embedded.run_worker_here()
    request_started.disconnect(dispatch_uid="django_pgjobs.embedded")
    hinted.enqueue()

    assert hints() == 0


@pytest.fixture
def missing_column():
    with connection.cursor() as cursor:
        cursor.execute("ALTER TABLE job_workers RENAME heartbeat_at TO hidden")
        yield
        cursor.execute("ALTER TABLE job_workers RENAME hidden TO heartbeat_at")


@pytest.mark.usefixtures("missing_column")
def test_a_failed_check_spoils_no_transaction(hints, settings):
    settings.PGJOBS = {"LISTEN": False}
    with connection.cursor() as cursor:
        cursor.execute("BEGIN")
        hinted.enqueue()
        cursor.execute("COMMIT")
    transaction.set_autocommit(False)
    hinted.enqueue()
    transaction.commit()
    transaction.set_autocommit(True)
    with transaction.atomic():
        hinted.enqueue()

    assert (ActiveJob.objects.count(), hints(), mistakes.worker_check.locked()) == (3, 0, True)
