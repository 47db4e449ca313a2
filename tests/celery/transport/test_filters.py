"""A filter can't read the arguments of a Celery task, and says so."""

from __future__ import annotations

import pytest
from celery import Celery

from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import cancel
from tests.app.jobs import collect

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def waiting_tasks(app):
    shop = Celery("shop", set_as_current=False, fixups=[])
    shop.conf.broker_transport = "django_pgjobs.celery:Transport"

    @shop.task(name="shop.track", bind=True, shared=False, lazy=False)
    def track(self, parcel, *, carrier=None, **extra): ...

    register(shop, registry, [track.name])
    track.delay(7, carrier=7, depot=7)


@pytest.mark.parametrize("name", ["parcel", "carrier", "depot"])
def test_a_filter_on_an_argument_of_a_task_is_refused(name):
    job = collect.enqueue(**{name: 7})
    lookup = {f"payload__{name}": 7}

    for jobs in (ActiveJob.objects.all(), ActiveJob.objects.of_job("shop.track")):
        with pytest.raises(OperationError, match=f"shop.track.*{name}"):
            cancel(jobs.filter(**lookup))

    assert ActiveJob.objects.of_job(collect).get(**lookup).pk == job.id


def test_other_arguments_and_the_stored_message_can_be_filtered():
    job = collect.enqueue(pallet=7)

    assert ActiveJob.objects.get(payload__pallet=7).pk == job.id
    assert ActiveJob.objects.of_job("shop.track").filter(payload__body__icontains="depot").exists()
