"""With ALERT_ADMINS, a production site that has no channel sends its alerts to ADMINS."""

from __future__ import annotations

from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.test.utils import _TestState

from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.alerts.watcher import create_watchers
from tests.monitoring.alerts.watching import received

__all__ = ["received"]

ANN = "ann@example.com"


@pytest.fixture
def owner(settings):
    settings.ADMINS = [ANN]
    settings.PGJOBS = {"ALERT_ADMINS": True}


@pytest.fixture
def production(owner, monkeypatch):
    monkeypatch.delattr(_TestState, "saved_data")


def send_test_alert():
    call_command("pgjobs_test_alert", stdout=StringIO(), stderr=StringIO())


def assert_has_no_alerts():
    assert create_watchers([get_settings()]) == []
    with pytest.raises(CommandError, match="No alerts"):
        send_test_alert()


@pytest.mark.parametrize("admin", [ANN, ("Ann", ANN), ["Ann", ANN]])
def test_alerts_go_to_admins(production, settings, mailoutbox, admin):
    settings.ADMINS = [admin]

    send_test_alert()

    assert [one.to for one in mailoutbox] == [[ANN]]
    assert len(create_watchers([get_settings()])) == 1


def test_a_heartbeat_url_is_no_channel(production, settings, mailoutbox, web):
    settings.PGJOBS = settings.PGJOBS | {"ALERT_HEARTBEAT_URL": web.url}

    send_test_alert()

    assert [one.to for one in mailoutbox] == [[ANN]]


@pytest.mark.parametrize("channel", ["email", "webhook", "signal"])
def test_any_channel_replaces_them(production, settings, mailoutbox, web, request, *, channel):
    if channel == "email":
        settings.PGJOBS = settings.PGJOBS | {"ALERT_EMAILS": ["ops@example.com"]}
    elif channel == "webhook":
        settings.PGJOBS = settings.PGJOBS | {"ALERT_WEBHOOK_URL": web.url}
    else:
        request.getfixturevalue("received")

    send_test_alert()

    assert not any(ANN in one.to for one in mailoutbox)


@pytest.mark.parametrize(
    ("name", "value"),
    [("DEBUG", True), ("ADMINS", []), ("ADMINS", [""]), ("PGJOBS", {"ALERT_ADMINS": False})],
)
def test_nothing_is_sent_in_development_or_without_admins(production, settings, name, value):
    setattr(settings, name, value)

    assert_has_no_alerts()


def test_a_projects_tests_send_nothing(owner):
    assert_has_no_alerts()
