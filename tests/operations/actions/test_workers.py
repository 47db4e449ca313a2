"""Operations on workers: permissions, audit entries, and which leases expire."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.contrib.auth.models import User
from django.db import connection

from django_pgjobs.conf import get_settings
from django_pgjobs.exceptions import OperationError, PermissionRequired
from django_pgjobs.models import ActiveJob, AuditEntry, JobWorker
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.operations.actions.workers import (
    drain_worker,
    resume_worker,
    run_jobs_of,
)
from tests import factories

pytestmark = pytest.mark.django_db


@pytest.fixture
def worker():
    return factories.JobWorkerFactory()


def test_drain_and_resume_are_each_logged_once(worker):
    assert drain_worker(None, worker.pk, reason="new disk")
    assert not drain_worker(None, worker.pk)
    assert resume_worker(None, worker.pk)
    assert not resume_worker(None, worker.pk)

    entries = AuditEntry.objects.order_by("pk").values_list("act", "subject", "reason")
    assert list(entries) == [
        ("drain worker", worker.pk, "new disk"),
        ("resume worker", worker.pk, ""),
    ]


def test_only_the_chosen_worker_is_drained(worker):
    factories.JobWorkerFactory()

    drain_worker(None, worker.pk)

    assert JobWorker.objects.get(is_draining=True) == worker


def test_worker_operations_need_their_permission_and_an_existing_worker(worker):
    user = User.objects.create_user("kim")

    for act in (drain_worker, resume_worker, run_jobs_of):
        with pytest.raises(PermissionRequired, match="manage_worker"):
            act(user, worker.pk)
    with pytest.raises(OperationError, match="'gone'"):
        drain_worker(None, "gone")


def test_only_leases_that_an_unresponsive_worker_has_not_renewed_expire():
    """A worker that comes back renews its leases before it records its heartbeat."""
    now = factories.server_now()
    unresponsive = factories.JobWorkerFactory(heartbeat_at=now - timedelta(minutes=2))
    alive = factories.JobWorkerFactory(heartbeat_at=now - timedelta(seconds=20))
    old = factories.running_job(worker=unresponsive.pk, lease_expires_in=timedelta(seconds=20))
    factories.running_job(worker=unresponsive.pk, lease_expires_in=timedelta(seconds=45))
    factories.running_job(worker="gone", lease_expires_in=timedelta(seconds=20))
    factories.running_job(worker=alive.pk, lease_expires_in=timedelta(seconds=20))

    assert run_jobs_of(None, alive.pk) == []
    assert run_jobs_of(None, unresponsive.pk) == [old.pk]

    ended = ActiveJob.objects.filter(lease_expires__lte=factories.server_now())
    assert list(ended.values_list("pk", flat=True)) == [old.pk]
    assert AuditEntry.objects.get().jobs == 1
    assert JobWorker.objects.filter(pk=unresponsive.pk).exists()


def test_by_default_a_worker_is_unresponsive_before_its_leases_expire():
    """Otherwise the button would appear only when it has nothing left to do."""
    settings, silence = get_settings(), timedelta(seconds=31)
    worker = factories.JobWorkerFactory(heartbeat_at=factories.server_now() - silence)
    job = factories.running_job(
        worker=worker.pk, lease_expires_in=settings.lease_duration - silence
    )

    (unresponsive,) = read_health_data(connection.connection, settings).unresponsive

    assert unresponsive.worker_id == worker.pk
    assert run_jobs_of(None, worker.pk) == [job.pk]
