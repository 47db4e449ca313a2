"""``celery worker`` runs none of the tasks in a copy of production."""

from __future__ import annotations

import pytest

from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.models.internal import EnvironmentMark
from tests.copies.databases import pretend_to_be_a_copy
from tests.fixtures.workers import PATIENCE

from . import tasks, workers

events = workers.events

pytestmark = pytest.mark.exhaustive

WORKER = f"-A {tasks.__name__} worker --pool=threads --without-mingle --without-gossip".split()


def mark_as_production():
    EnvironmentMark.objects.create(id=1, name="production")


@pytest.mark.parametrize("make_foreign", [pretend_to_be_a_copy, mark_as_production])
def test_it_refuses_a_copy_until_that_is_adopted(processes, events, make_foreign):
    workers.configure(processes, accept_content=["json"])
    make_foreign()
    tasks.add.apply_async((1, 2), link_error=tasks.add.si(3, 4))

    refused = processes.start(*WORKER, module="celery")

    assert refused.wait() != 0
    assert "pgjobs_adopt_copy" in refused.output()
    assert ActiveJob.objects.get().claims == 0

    assert processes.start("pgjobs_adopt_copy", "--no-input").wait() == 0

    assert CompletedJob.objects.get().status == "cancelled"
    assert not ActiveJob.objects.exists()
    processes.start(*WORKER, module="celery")
    assert tasks.add.delay(5, 6).get(PATIENCE) == 11
    assert len(events("add")) == 1
