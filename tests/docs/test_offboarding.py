"""The tenants guide's recipe for deleting a tenant."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from django.contrib.auth.models import Group

from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations import UnfinishedFilter, UnsuccessfulFilter
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.docs.blocks import DOCS, blocks_of
from tests.outbox.webhooks import configure, receiver, send, start_receiver

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db


@pytest.fixture
def offboard(monkeypatch):
    monkeypatch.setattr(registry, "_definitions", dict(registry._definitions))
    blocks = blocks_of(DOCS / "guide/tenants.md")
    (recipe,) = [block.code for block in blocks if "def offboard" in block.code]
    names = {"__name__": __name__, "Merchant": Group}
    exec(recipe, names)  # noqa: S102
    return names["offboard"]


def test_what_a_running_job_adds_does_not_outlive_its_tenant(offboard, configure, receiver):
    configure()
    leaving = Group.objects.create(name="leaving")
    staying = Group.objects.create(name="staying")
    factories.CronScheduleFactory(name="digest", tenant_id=leaving.pk)
    factories.running_job(tenant_id=leaving.pk)
    spared = noop.using(tenant=staying, delay="1d").enqueue()

    offboard(leaving)
    run_jobs()
    assert Group.objects.contains(leaving)

    reindex = noop.using(tenant=leaving, delay="1d").enqueue()
    (event,) = send(receiver.url(500), tenant=leaving)
    # The running job ends when its lease expires.
    for _ in range(3):
        advance("10m")
        run_jobs(raise_errors=False)

    assert (reindex.status, event.status) == ("cancelled", "cancelled")
    assert [job.pk for job in ActiveJob.objects.all()] == [spared.id]
    assert not CronSchedule.objects.filter(tenant_id=leaving).exists()
    assert list(Group.objects.all()) == [staying]


def test_a_merchant_who_never_had_a_job_is_deleted(offboard):
    offboard(Group.objects.create(name="leaving"))
    run_jobs()

    assert not Group.objects.exists()


def test_a_deleted_tenant_is_offboarded_by_its_old_id(offboard):
    factories.CronScheduleFactory(name="digest", tenant_id=7)
    waiting = noop.using(tenant=7, delay="1d").enqueue()

    offboard(SimpleNamespace(pk=7))
    run_jobs()

    assert waiting.status == "cancelled"
    assert not CronSchedule.objects.filter(tenant_id=7).exists()


def test_a_deleted_instance_fails_and_changes_nothing(offboard):
    merchant = Group.objects.create(pk=7)
    factories.CronScheduleFactory(name="digest")
    jobs = [noop.using(tenant=tenant, delay="1d").enqueue() for tenant in (0, 7)]
    merchant.delete()

    offboard(merchant)
    with pytest.raises(OperationError, match="None"):
        run_jobs()

    assert [job.status for job in jobs] == ["scheduled", "scheduled"]
    assert CronSchedule.objects.filter(name="digest").exists()


@pytest.mark.parametrize("kind", [UnfinishedFilter, UnsuccessfulFilter])
def test_a_filter_must_be_created_before_its_tenant_is_deleted(kind):
    merchant = Group.objects.create(pk=7)
    earlier = kind(tenant=merchant)
    merchant.delete()

    with pytest.raises(OperationError, match="deleted or unsaved Group"):
        kind(tenant=merchant, job=noop.name)
    assert earlier.tenant == 7
