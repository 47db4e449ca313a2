"""Targets share their job names, but the health check tells their errors apart."""

from __future__ import annotations

import pytest
from django.db import connection as wrapper

from django_pgjobs.conf import get_settings
from django_pgjobs.models import CompletedJob
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.operations import mute_error
from django_pgjobs.outbox import publish
from django_pgjobs.outbox.webhooks import Webhooks
from tests.outbox.webhooks import problems, receiver, send, start_receiver, wait

__all__ = ["receiver", "start_receiver"]

pytestmark = pytest.mark.django_db

PLAIN_KEY = "error:django_pgjobs.outbox.send:expired"


class Buggy(Webhooks):
    def secrets_of(self, event):
        if event.address.endswith("?bug"):
            raise AttributeError("typo")
        return ["whsec_" + "A" * 32]


@pytest.fixture(autouse=True)
def _targets(settings, receiver):
    target = {"BACKEND": f"{__name__}.Buggy", "ALLOW_PRIVATE": True, "MAX_EVENT_AGE": "1h"}
    own = target | {"FOR_CUSTOMERS": False, "ADDRESS": receiver.url(500)}
    settings.PGJOBS = {"OUTBOX": {"own": own, "customers": target | {"FOR_CUSTOMERS": True}}}


def fail_own_service(count=6):
    for _ in range(count):
        publish("placed", {}, to="own")
    wait("1s")


def symptoms():
    return read_health_data(wrapper.connection, get_settings())


def causes(kind):
    return [problem for problem in symptoms().causes if problem.kind is kind]


def test_events_that_die_of_age_are_reported_by_cause(receiver):
    fail_own_service()
    wait("2h")
    (outage,) = causes(Kind.DEAD_JOBS)
    send(receiver.url("200?bug"), 5)
    wait("1s", "2h")

    first, bug = causes(Kind.DEAD_JOBS)

    assert (first.key, first.text) == (outage.key, outage.text)
    assert (first.size, bug.size) == (6, 5)
    assert "AttributeError" in bug.text
    assert CompletedJob.objects.filter(fingerprint="expired").count() == 11
    wait("23h")
    assert [problem.text for problem in causes(Kind.DEAD_JOBS)] == [bug.text]
    assert bug.key in symptoms().ongoing


def test_one_outage_is_one_problem_with_the_events_that_only_waited():
    fail_own_service()
    fail_own_service(2)

    wait("2h")

    assert CompletedJob.objects.filter(error_class=None).count() == 2
    assert [(dead.key, dead.size) for dead in causes(Kind.DEAD_JOBS)] == [(PLAIN_KEY, 8)]


@pytest.mark.parametrize(("bugs", "expected"), [(3, set()), (4, {Kind.DEAD_JOBS})])
def test_a_mute_covers_all_causes_until_their_total_grows_tenfold(receiver, bugs, expected):
    mute_error("expired")
    send(receiver.url("200?bug"), bugs)
    fail_own_service()

    wait("2h")

    assert problems() - {Kind.BREAKER} == expected


@pytest.mark.parametrize("path", ["200", "403", "200?bug"])
def test_a_breaker_quotes_its_own_targets_error(receiver, path):
    fail_own_service()
    wait("1min")
    send(receiver.url(path), 6)
    wait("1s")

    (breaker,) = causes(Kind.BREAKER)

    assert "500" in breaker.message
    assert "AttributeError" not in str(breaker)


def test_a_breaker_without_blocked_events_names_an_error_only_if_it_is_certain(receiver):
    fail_own_service()
    assert "latest error" in causes(Kind.BREAKER)[0].detail

    send(receiver.url("200?bug"))
    wait(0.001)

    assert "AttributeError" not in causes(Kind.BREAKER)[0].detail


def test_a_breaker_explains_only_its_own_targets_failures(receiver):
    send(receiver.url("200?bug"), 6)
    fail_own_service()
    wait("2min")

    (bug,) = causes(Kind.FAILING)
    (breaker,) = causes(Kind.BREAKER)

    assert "AttributeError" in bug.text
    assert "AttributeError" not in str(breaker)
