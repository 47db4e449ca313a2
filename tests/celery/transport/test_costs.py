"""The connections of Celery's own worker."""

from __future__ import annotations

import re

import pytest

from django_pgjobs.models.celery import CeleryBusMessage
from tests.acceptance.workers import PURPOSES, STANDBY
from tests.celery.transport.workers import configure, events
from tests.fixtures.database import url_of
from tests.fixtures.workers import PATIENCE, running_processes, wait_until

from . import tasks

__all__ = ["events"]

pytestmark = [pytest.mark.exhaustive, pytest.mark.usefixtures("events")]


@pytest.fixture
def processes(role, connection, tmp_path):
    """Start processes as a role whose connections are counted."""
    with running_processes(tmp_path, url_of(connection, role=role), connection) as running:
        yield running


def start(processes, *, children):
    configure(processes, accept_content=["json"], worker_concurrency=children)
    return processes.start("-A", tasks.__name__, "worker", module="celery")


def test_the_leader_holds_five_and_each_child_one(processes, role):
    start(processes, children=1)

    assert tasks.add.delay(1, 2).get(PATIENCE) == 3
    wait_until(CeleryBusMessage.objects.filter(routing_key="worker.heartbeat").exists, "it beats")

    # The child's has no name.
    expected = ["", "bus", *STANDBY, "maintenance"]
    wait_until(lambda: processes.value(PURPOSES, role) == expected, "it holds no others")


def test_the_estimate_includes_the_bus_and_the_childrens_own(processes, role):
    processes.connection.execute(f"ALTER ROLE {role} CONNECTION LIMIT 10")

    worker = start(processes, children=2)

    wait_until(lambda: re.search(r" 11\b.*CONNECTION LIMIT", worker.output()), "it warns")
