"""Events that are never delivered: when they end, and what the health check says about them."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import asdict
from datetime import timedelta
from types import SimpleNamespace
from uuid import UUID

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.db import connection as wrapper
from django.urls import reverse

from django_pgjobs import signals
from django_pgjobs.conf import get_settings
from django_pgjobs.maintenance.stager import Expirer
from django_pgjobs.models import ActiveJob, Breaker, CompletedJob
from django_pgjobs.monitoring.status.health import read_problems_of_tenants
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.operations.actions.cloning import options_of_copy
from django_pgjobs.outbox import publish
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.states import MAX_AGE
from django_pgjobs.store.operations.redrives import redrive_jobs
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import noop
from tests.outbox.webhooks import configure, problems, receiver, send, start_receiver, wait

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db


SHELF = {"BACKEND": "tests.outbox.targets.Shelf"}
WEBHOOKS = {"BACKEND": "django_pgjobs.outbox.webhooks.Webhooks"}


@pytest.mark.parametrize("status", [401, 503])
def test_events_die_on_time_whatever_holds_them(configure, receiver, status):
    configure(MAX_ATTEMPTS=100, MAX_EVENT_AGE="3 days", FOR_CUSTOMERS=True)
    events = send(receiver.url(status), 6) + send(receiver.url(status), 2, key="a")
    wait("1s", "71h")
    gates = {job.held_by.split()[0] for job in ActiveJob.objects.exclude(held_by=None)}
    assert (gates, ActiveJob.objects.count()) == ({"breaker", "group"}, 8)

    wait("61min")

    assert {event.status for event in events} == {"dead"}
    first = CompletedJob.objects.get(pk=events[0].id)
    assert first.end_reason == "expired"
    assert f"The response was {status}" in first.error_message
    assert problems() == set()


@pytest.mark.parametrize("value", ["soon", 1e300, -1e300])
def test_a_projects_meta_with_the_same_key_does_not_stop_expiry(value):
    job = noop.using(expires=60, meta={MAX_AGE: value}).enqueue()

    wait("2min")

    assert job.status == "cancelled"


def test_a_projects_meta_with_the_same_key_gives_a_clone_no_expiry():
    job = noop.using(meta={MAX_AGE: "soon"}).enqueue()

    assert "expires" not in options_of_copy(ActiveJob.objects.get(pk=job.id))


def test_maintenance_ends_an_event_without_calling_it_cancelled(settings):
    settings.PGJOBS = {"OUTBOX": {"customers": SHELF | {"MAX_EVENT_AGE": 60}}}
    (event,), cancelled = send(None), []
    advance("61s")

    def note(job_ids, **kwargs):
        cancelled.extend(job_ids)

    signals.jobs_cancelled.connect(note)
    report = Expirer().run_once(wrapper.connection, batch_size=1)

    assert (event.status, report.is_full, cancelled) == ("dead", True, [])
    assert problems() == {Kind.DEAD_JOBS}


def test_the_page_of_an_event_that_died_without_an_attempt(settings, admin_client):
    settings.PGJOBS = {"OUTBOX": {"customers": SHELF | {"MAX_EVENT_AGE": 60}}}
    (event,) = send(None)
    wait("61s")

    page = admin_client.get(reverse("admin:django_pgjobs_completedjob_change", args=[event.id]))

    assert "Expired: not delivered by" in page.text


def test_a_retry_that_is_claimed_just_too_late_is_still_sent(settings, monkeypatch):
    target = SHELF | {"MAX_EVENT_AGE": "1h"}
    settings.PGJOBS = {"OUTBOX": {"customers": target}}
    publish("placed", "refuse", to="customers")
    wait("1s")
    # Maintenance hasn't looked yet.
    monkeypatch.setattr(Expirer, "run_once", lambda *args, **kwargs: SimpleNamespace(touched=[]))

    wait("2h")

    assert len(get_target("customers").calls) == 2


def test_a_redrive_or_a_copy_gets_a_new_period(configure, receiver):
    configure(MAX_ATTEMPTS=100, MAX_EVENT_AGE="3 days")
    (event,) = send(receiver.url(404))
    wait("1s", "4 days")
    assert options_of_copy(CompletedJob.objects.get())["expires"] == 3 * 24 * 3600

    redrive_jobs(wrapper.connection, [event.id])

    wait("71h")
    assert ActiveJob.objects.get().status == "failed"
    wait("61min")
    assert event.status == "dead"


@pytest.mark.parametrize(
    ("default", "target", "age"),
    [
        ("3 days", WEBHOOKS, timedelta(days=3)),
        ("3 days", WEBHOOKS | {"MAX_EVENT_AGE": None}, None),
        ("3 days", WEBHOOKS | {"MAX_EVENT_AGE": "1h"}, timedelta(hours=1)),
        ("3 days", SHELF, None),
        (None, SHELF | {"MAX_EVENT_AGE": timedelta(days=1)}, timedelta(days=1)),
    ],
)
def test_the_setting_is_the_default_of_webhooks(settings, default, target, age):
    settings.PGJOBS = {"WEBHOOK_MAX_EVENT_AGE": default, "OUTBOX": {"customers": target}}

    assert get_target("customers").max_event_age == age


def test_without_a_maximum_age_a_webhook_waits_forever(configure, settings, receiver):
    configure(MAX_ATTEMPTS=100)
    settings.PGJOBS = {**settings.PGJOBS, "WEBHOOK_MAX_EVENT_AGE": None}
    send(receiver.url(503))

    wait("1s", "30 days")

    assert ActiveJob.objects.get().expires_at is None


@pytest.mark.parametrize("age", [0, "-1h", "soon", True])
def test_a_bad_age_is_refused(configure, age):
    configure(MAX_EVENT_AGE=age)

    with pytest.raises(ImproperlyConfigured, match="customers"):
        get_target("customers")


@pytest.mark.parametrize("tenant", [7, 2**62 + 1, UUID(int=7)])
def test_an_event_has_its_tenants_key_outside_of_its_fields(settings, tenant):
    settings.PGJOBS = {"OUTBOX": {"customers": SHELF}}
    send(None, tenant=tenant)
    run_jobs()

    ((event,),) = get_target("customers").calls
    assert event.tenant == deepcopy(event).tenant == tenant
    assert "_tenant_key" not in asdict(event)


def test_an_event_knows_its_tenant_but_does_not_send_it(settings):
    settings.PGJOBS = {"OUTBOX": {"customers": SHELF}}
    send(None, tenant=4242424242)
    run_jobs()

    ((event,),) = get_target("customers").calls
    assert event.tenant_id == 4242424242
    assert "4242424242" not in event.as_json()


@pytest.mark.parametrize(
    ("status", "kinds"),
    [
        (503, {Kind.BREAKER, Kind.BLOCKED}),
        (404, {Kind.FAILING, Kind.BLOCKED}),
        (400, {Kind.DEAD_JOBS}),
    ],
)
@pytest.mark.parametrize("is_own", [False, True])
def test_only_the_sites_own_receiver_is_a_problem(configure, receiver, *, status, kinds, is_own):
    url, attempts = receiver.url(status), 1 if Kind.DEAD_JOBS in kinds else 100
    configure(MAX_ATTEMPTS=attempts, **{} if is_own else {"FOR_CUSTOMERS": True})
    send(url, 6, tenant=7)
    send(url, 2, tenant=7, key="a")

    wait("1s", "2h", "2h")

    assert problems() >= kinds if is_own else problems() == set()
    assert read_problems_of_tenants(wrapper.connection, get_settings(), [7])


def open_breaker(key, *, since="1 hour"):
    factories.BreakerFactory(name=f"outbox/{key}", keyed_by="outbox", job_names=[], state="open")
    with wrapper.cursor() as cursor:
        cursor.execute("UPDATE breakers SET opened_at = clock_timestamp() - %s::interval", [since])


def test_three_receivers_that_went_down_since_the_last_delivery_are_a_problem(configure, receiver):
    configure(FOR_CUSTOMERS=True)
    send(receiver.url(200))
    wait("1s", "2h")
    for host in "ab":
        open_breaker(f'"customers","{host}"')
    assert problems() == set()

    open_breaker('"customers","c"')
    assert problems() == {Kind.BREAKER}

    send(receiver.url(200))
    run_jobs()
    assert problems() == set()


@pytest.mark.parametrize("key", ['"broker",null', '"removed","a"', "0a1b2c"])
def test_any_other_breaker_of_the_outbox_is_a_problem(settings, key):
    settings.PGJOBS = {"OUTBOX": {"broker": SHELF, "customers": WEBHOOKS}}

    open_breaker(key)

    assert Breaker.objects.count() == 1
    assert problems() == {Kind.BREAKER}
