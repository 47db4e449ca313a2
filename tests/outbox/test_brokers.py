"""Events reach real brokers."""

from __future__ import annotations

import pytest
from django.db import transaction

from django_pgjobs.outbox import publish
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db(transaction=True)


def test_committed_events_arrive_in_order(broker, settings):
    settings.PGJOBS = {"OUTBOX": {"events": {**broker.settings, "SOURCE": "shop"}}}
    published = []
    for number in range(4):
        with transaction.atomic():
            event = publish("orders.placed", {"number": number}, to="events", key="order 7")
            if number == 2:
                transaction.set_rollback(True)
            else:
                published.append(str(event.id))

    run_jobs()

    events = broker.receive("orders.placed")
    assert [event["data"]["number"] for event in events] == [0, 1, 3]
    assert [event["id"] for event in events] == published
    assert {(event["source"], event["type"], event["subject"]) for event in events} == {
        ("shop", "orders.placed", "order 7")
    }


@pytest.mark.thorough
@pytest.mark.parametrize("broker", ["sqs"], indirect=True)
def test_a_fifo_queue_drops_duplicates_and_has_a_group_per_key(broker, settings):
    settings.PGJOBS = {"OUTBOX": {"events": broker.settings}}
    for number, key in enumerate(("Käufer 7", "Käufer 8", "Käufer 7", None, None)):
        publish("orders.placed", number, to="events", key=key)

    run_jobs(crash_after="handler")
    run_jobs()

    events = sorted(broker.receive("orders.placed"), key=lambda event: event["data"])
    groups = [event["group"] for event in events]
    assert [groups.index(group) for group in groups] == [0, 1, 0, 3, 4]
