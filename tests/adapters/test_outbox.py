"""With other internals of urllib3 or aiokafka, their outbox targets are refused."""

from __future__ import annotations

import pytest
from django.core.exceptions import ImproperlyConfigured
from urllib3.connection import HTTPConnection
from urllib3.poolmanager import pool_classes_by_scheme

from django_pgjobs.checks import check_settings
from django_pgjobs.outbox.http_requests import URLLIB3_HOOKS
from django_pgjobs.outbox.kafka import PRODUCER_STOP
from django_pgjobs.outbox.targets import get_target

pytestmark = pytest.mark.quick

WEBHOOKS = {"BACKEND": "django_pgjobs.outbox.webhooks.Webhooks"}
KAFKA = {"BACKEND": "django_pgjobs.outbox.kafka.Kafka", "SERVERS": "unused"}


@pytest.fixture
def assert_refused(settings, probe_again):
    def assert_refused(target, library):
        probe_again(URLLIB3_HOOKS, PRODUCER_STOP)
        settings.PGJOBS = {"OUTBOX": {"events": target}}

        assert [problem.id for problem in check_settings()] == ["pgjobs.E009"]
        with pytest.raises(ImproperlyConfigured, match=f"internals of {library}"):
            get_target("events")

    return assert_refused


def test_the_installed_versions_are_probed_without_the_network(probe_again, monkeypatch):
    probe_again(URLLIB3_HOOKS, PRODUCER_STOP)
    monkeypatch.delattr("socket.getaddrinfo")

    assert (URLLIB3_HOOKS.problem, PRODUCER_STOP.problem) == (None, None)


@pytest.mark.parametrize(
    ("name", "changed"),
    [
        ("connection.HTTPConnection.connect", lambda self: None),
        ("connection.HTTPSConnection.connect", lambda self: None),
        ("HTTPSConnectionPool._new_conn", lambda self: HTTPConnection(self.host)),
        ("PoolManager._new_pool", lambda _, kind, *at, **__: pool_classes_by_scheme[kind](*at)),
    ],
)
def test_webhooks_are_refused_if_a_hook_is_bypassed(assert_refused, monkeypatch, name, changed):
    monkeypatch.setattr(f"urllib3.{name}", changed)

    assert_refused(WEBHOOKS, "urllib3")


@pytest.mark.parametrize(
    ("target", "name"),
    [
        (WEBHOOKS, "urllib3.HTTPConnectionPool._put_conn"),
        (KAFKA, "aiokafka.producer.message_accumulator.MessageAccumulator.fail_all"),
    ],
)
def test_a_target_is_refused_if_a_method_is_gone(assert_refused, monkeypatch, target, name):
    monkeypatch.delattr(name)

    assert_refused(target, name.partition(".")[0])
