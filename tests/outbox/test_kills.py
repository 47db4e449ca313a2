"""Events survive whatever is killed on their way: the relay, the broker, the database server.

``make integration NAME=brokers`` runs this at length, with each broker.
"""

from __future__ import annotations

import json
from collections import Counter

import pytest
from django.db import connections

from django_pgjobs import enqueue_many
from django_pgjobs.models import ActiveJob, Breaker, JobAttempt
from django_pgjobs.operations.actions import close_breaker
from django_pgjobs.outbox import new_event
from tests.acceptance.conftest import own_processes, own_server, reconnect  # noqa: F401
from tests.fixtures.workers import wait_until
from tests.shards.conftest import alias_for

from .brokers import BROKERS, LONG_RUN

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

EVENTS = LONG_RUN or 600
KEYS = 50 if LONG_RUN else 15
VICTIMS = ("relay", "broker", "database") * (3 if LONG_RUN else 1)


class Site:
    """A relay between a broker and a database server of the test's own."""

    def __init__(self, broker, server, processes):
        self.broker, self.server, self.processes = broker, server, processes
        self.consumed = []
        self.relay = processes.worker("--maintain")

    def kill(self, victim):
        match victim:
            case "relay":
                self.relay.kill()
            case "broker":
                self.broker.crash()
            case "database":
                self.server.restart("immediate")
                connections["own"].close()

    def unsent(self):
        """Return how many events are left. As a supervisor would, replace a relay that is gone."""
        if self.relay.popen.poll() is not None:
            self.relay = self.processes.worker("--maintain")
        if not LONG_RUN:
            # By itself it takes half a minute.
            for breaker in Breaker.objects.exclude(state="closed"):
                close_breaker(None, breaker.name)
        if self.broker.proxy:
            # moto goes through its whole queue for each message: a consumer keeps that short.
            self.consumed += self.broker.receive("orders.placed")
        return ActiveJob.objects.count()

    def wait_for(self, unsent):
        wait_until(lambda: self.unsent() <= unsent, f"{unsent} are left", patience=300)


@pytest.fixture
def site(*, broker, own_server, own_processes, reconnect, settings, django_db_blocker):  # noqa: F811
    outbox = {"OUTBOX": {"events": broker.settings}}
    own_processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(outbox)
    settings.PGJOBS = {**outbox, "DATABASE": "own"}
    with django_db_blocker.unblock(), alias_for("own", own_server.url()):
        yield Site(broker, own_server, own_processes)
    # For the invariants, which are checked at the end.
    reconnect()


@pytest.mark.parametrize("broker", BROKERS if LONG_RUN else ["redis"], indirect=True)
def test_none_is_lost_and_those_of_a_key_stay_in_order(broker, site, capsys):
    published = {}
    for turn, victim in enumerate(VICTIMS, 1):
        numbers = range(len(published), EVENTS * turn // len(VICTIMS))
        jobs = enqueue_many(
            new_event("orders.placed", n, to="events", key=f"{n % KEYS}") for n in numbers
        )
        published |= zip((str(job.id) for job in jobs), numbers, strict=True)
        # While it is working.
        site.wait_for(unsent=len(numbers) * 2 // 3)
        site.kill(victim)
    site.wait_for(unsent=0)

    deliveries = site.consumed + broker.receive("orders.placed")
    received = {event["id"]: event for event in deliveries}
    assert {event_id: event["data"] for event_id, event in received.items()} == published
    assert all(event == received[event["id"]] for event in deliveries)
    for key in range(KEYS):
        # A duplicate delivery doesn't change the position of the first.
        in_order = [event["data"] for event in received.values() if event["subject"] == f"{key}"]
        assert in_order == list(range(key, EVENTS, KEYS))
    if LONG_RUN:
        outcomes = dict(Counter(JobAttempt.objects.values_list("outcome", flat=True)))
        with capsys.disabled():
            print(f"{EVENTS} events, {len(deliveries) - EVENTS} doubles; attempts: {outcomes}")
