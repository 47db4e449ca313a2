"""Whose fault a failed webhook is, and who is told."""

from __future__ import annotations

from datetime import UTC, time

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import connection as wrapper
from django.urls import reverse

from django_pgjobs import signals
from django_pgjobs.handler import faults
from django_pgjobs.models import Breaker, CompletedJob
from django_pgjobs.monitoring.metrics import samples_of_statistics
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.outbox import publish
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.outbox.webhooks import Webhooks
from django_pgjobs.store.monitoring.statistics import read_statistics
from tests.outbox.webhooks import configure, problems, receiver, send, start_receiver, wait

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db


class BadSecrets(Webhooks):
    def secrets_of(self, event):
        # A receiver can cause this class of error too.
        raise TimeoutError


class BadOnGone(Webhooks):
    def on_gone(self, event):
        raise TimeoutError


class BadSend(Webhooks):
    def send(self, events):
        raise TimeoutError


class BadSetup(Webhooks):
    def __init__(self, name, **options):
        raise ConnectionRefusedError


@pytest.fixture
def customers(configure, settings):
    def customers(**options):
        configure(**{"FOR_CUSTOMERS": True} | options)
        settings.PGJOBS = {**settings.PGJOBS, "WEBHOOK_MAX_EVENT_AGE": "3 days"}

    return customers


@pytest.mark.parametrize(
    ("site", "target", "is_reported"),
    [
        ({}, {}, True),
        ({"WEBHOOK_MAX_EVENT_AGE": None}, {}, True),
        ({"WEBHOOK_MAX_EVENT_AGE": "1h"}, {}, True),
        ({}, {"FOR_CUSTOMERS": "false"}, True),
        ({}, {"FOR_CUSTOMERS": True}, False),
    ],
)
def test_a_target_declares_whose_receivers_it_has(
    configure, settings, receiver, *, site, target, is_reported
):
    configure(MAX_ATTEMPTS=1, **target)
    settings.PGJOBS = {**settings.PGJOBS, **site}
    send(receiver.url(404))

    wait("1s")

    assert problems() == ({Kind.DEAD_JOBS} if is_reported else set())


def test_a_bad_declaration_is_refused(configure):
    configure(FOR_CUSTOMERS="some")

    with pytest.raises(ImproperlyConfigured, match="FOR_CUSTOMERS"):
        get_target("customers")


@pytest.mark.parametrize("backend", ["BadSecrets", "BadOnGone", "BadSend"])
@pytest.mark.slow
def test_an_own_error_is_reported_and_opens_no_breaker(customers, receiver, backend, caplog):
    customers(BACKEND=f"{__name__}.{backend}", MAX_ATTEMPTS=100)
    send(receiver.url(410), 6)

    wait("1s", "2h")
    assert problems() == {Kind.FAILING}
    assert not Breaker.objects.exclude(state="closed").exists()

    wait("3 days")
    assert problems() == {Kind.DEAD_JOBS}
    assert {job.error_class for job in CompletedJob.objects.all()} == {"builtins.TimeoutError"}
    assert "ERROR" in {record.levelname for record in caplog.records}


def test_data_that_is_not_json_is_reported_after_its_only_attempt(customers, receiver):
    customers(MAX_ATTEMPTS=1)
    publish("placed", time(9, tzinfo=UTC), to="customers", address=receiver.url(200))

    wait("1s")

    assert problems() == {Kind.DEAD_JOBS}


def test_the_latest_error_decides_who_is_to_blame(customers, receiver):
    customers(BACKEND=f"{__name__}.BadSecrets")
    (event,) = send(receiver.url(404))
    wait("1s")

    customers()
    wait("2h", "2h")

    assert (event.status, problems()) == ("dead", set())


@pytest.mark.slow
def test_a_customers_dead_event_is_seen_without_an_alert(
    customers, receiver, admin_client, caplog
):
    customers(MAX_ATTEMPTS=100)
    (event,) = send(receiver.url(404))
    lost = []

    def note(attempt, **kwargs):
        lost.append((attempt.id, attempt.status))

    signals.attempt_lost.connect(note)
    wait("1s", "4 days")

    assert problems() == set()
    assert "ERROR" not in {record.levelname for record in caplog.records}
    assert lost == [(event.id, "dead")]
    samples = samples_of_statistics(read_statistics(wrapper.connection))
    totals = {name: value for name, _, value in samples if name.endswith("_total")}
    assert totals == {"pgjobs_dead_jobs_total": 1}
    page = admin_client.get(reverse("admin:app_list", args=["django_pgjobs"]), follow=True)
    assert "Dead webhooks to customers in the last 24 hours: 1." in page.text
    (notice,) = page.context["webhooks"]
    assert f"/{event.id}/" in admin_client.get(notice.url, follow=True).text


@pytest.mark.parametrize("backend", ["BadSecrets", "BadSetup"])
def test_events_wait_for_the_site_to_be_fixed(configure, receiver, backend):
    configure()
    events = send(receiver.url(200), 6)
    configure(BACKEND=f"{__name__}.{backend}")
    wait("1s", "1h", "1h")

    configure()
    wait("1h", "1h")

    assert {event.status for event in events} == {"completed"}


def test_a_long_wait_for_a_fix_leaves_an_event_its_attempts(configure, receiver):
    configure(BACKEND=f"{__name__}.BadSecrets", MAX_ATTEMPTS=3)
    (event,) = send(receiver.url(200))
    wait("1s", "1h", "1h", "1h")

    configure()
    receiver.outage = "500"
    wait("1h", "1h")
    receiver.outage = None
    wait("1h")

    assert event.status == "completed"


def test_the_wait_for_a_fix_is_reported_and_bounded(customers, receiver, monkeypatch):
    monkeypatch.setattr(faults, "_ATTEMPTS_AT_MOST", 5)
    customers(BACKEND=f"{__name__}.BadSecrets")
    (event,) = send(receiver.url(200))
    wait("1s", "1h", "1h", "1h")
    assert problems() == {Kind.FAILING}

    wait("1h")

    assert event.status == "dead"


@pytest.mark.parametrize(
    ("backend", "attempts", "data"),
    [("BadSecrets", 1, {}), ("BadOnGone", 2, {}), ("Webhooks", 2, time(9, tzinfo=UTC))],
    ids=["only attempt", "request sent", "bad data"],
)
def test_other_own_errors_do_not_wait_for_a_fix(configure, receiver, backend, attempts, data):
    configure(BACKEND=f"{__name__}.{backend}", MAX_ATTEMPTS=attempts)
    event = publish("placed", data, to="customers", address=receiver.url(410))

    wait("1s", "1h")

    assert event.status == "dead"
