"""The heartbeat stops while no channel can deliver an alert, and only then."""

from __future__ import annotations

import re
import smtplib
from concurrent.futures import wait
from datetime import datetime, timedelta

import django
import pytest
from django.core import mail
from django.core.mail.backends.locmem import EmailBackend

from django_pgjobs import signals
from django_pgjobs.conf import get_settings
from django_pgjobs.models import CronSchedule
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.store.maintenance.upkeep import take_leadership
from tests import factories
from tests.fixtures.workers import wait_until
from tests.monitoring.backlogs import ago

MINUTE, HOUR, DAY = timedelta(minutes=1), timedelta(hours=1), timedelta(days=1)


class Provider(EmailBackend):
    is_revoked = True

    def send_messages(self, messages):
        if self.is_revoked:
            raise smtplib.SMTPAuthenticationError(535, b"Wrong password")
        return super().send_messages(messages)


class Site:
    """Every check is made by a new process, so all that it knows must have been stored."""

    def __init__(self, connection, web, caplog):
        self.connection, self.web, self.caplog = connection, web, caplog

    def beats_after(self, time):
        """Make the stored state older, check, and return whether the heartbeat was sent."""
        self._age(time)
        self.web.pings.clear()
        self.caplog.clear()
        watcher = Watcher(get_settings())
        watcher.step()
        wait([one.call for one in watcher._senders.values() if one.call])
        watcher.resign()
        wait_until(lambda: self.web.pings or "not requested" in self.caplog.text, "it decides")
        return bool(self.web.pings)

    def _age(self, time):
        def earlier(match):
            return (datetime.fromisoformat(match[0]) - time).isoformat()

        for (state,) in self.connection.execute("SELECT state::text FROM pgjobs_alerts"):
            aged = re.sub(r"\d{4}-\d\d-\d\dT[\d:.+-]+", earlier, state)
            self.connection.execute("UPDATE pgjobs_alerts SET state = %s::jsonb", [aged])

    def alert(self):
        """Cause a problem that lasts until its schedule is deleted, and wait for its alert."""
        factories.CronScheduleFactory(problem="No such zone.", next_run_at=ago())
        for seconds in (0, 15, 15):
            assert self.beats_after(timedelta(seconds=seconds))


@pytest.fixture
def site(connection, settings, web, caplog, _mailer):
    settings.PGJOBS = {
        "ALERT_EMAILS": ["ops@example.com"],
        "ALERT_HEARTBEAT_URL": web.url,
        # Missing partitions would be another problem.
        "MAINTENANCE_DDL": False,
    }
    if django.VERSION >= (6, 1):
        settings.MAILERS = {"default": {"BACKEND": f"{__name__}.Provider"}}
    else:
        settings.EMAIL_BACKEND = f"{__name__}.Provider"
    take_leadership(connection, name="maintenance", leader_id="x", term=HOUR)
    return Site(connection, web, caplog)


@pytest.fixture
def listen():
    connected = []

    def listen(signal, error=None):
        def receive(**kwargs):
            if error:
                raise error

        signal.connect(receive)
        connected.append((signal, receive))

    yield listen
    for signal, receive in connected:
        signal.disconnect(receive)


@pytest.mark.quick
def test_it_stops_after_five_minutes_and_resumes_with_the_delivery(site, monkeypatch, mailoutbox):
    site.alert()
    assert site.beats_after(4 * MINUTE)
    assert not site.beats_after(MINUTE)

    monkeypatch.setattr(Provider, "is_revoked", False)
    site.beats_after(MINUTE)

    assert len(mailoutbox) == 1
    assert site.beats_after(MINUTE)


def test_one_failed_try_keeps_it(site, monkeypatch):
    site.alert()
    monkeypatch.setattr(Provider, "is_revoked", False)

    assert site.beats_after(MINUTE)
    assert site.beats_after(HOUR)


def test_a_working_webhook_keeps_it(site, settings, web):
    settings.PGJOBS = settings.PGJOBS | {"ALERT_WEBHOOK_URL": web.url}
    site.alert()

    assert site.beats_after(HOUR)


def test_an_earlier_delivery_does_not_stand_for_a_later_alert(site, settings, monkeypatch, caplog):
    settings.PGJOBS = settings.PGJOBS | {"ALERT_INTERVAL": 0.1}
    monkeypatch.setattr(Provider, "is_revoked", False)
    factories.dead_job(fingerprint="first")
    watcher = Watcher(get_settings())
    wait_until(lambda: watcher.step() or mail.outbox, "the first alert arrives")

    monkeypatch.setattr(Provider, "is_revoked", True)
    factories.dead_job(fingerprint="second")
    wait_until(lambda: watcher.step() or "was not delivered" in caplog.text, "the second fails")
    watcher.resign()

    assert not site.beats_after(MINUTE)


@pytest.mark.parametrize(
    ("signal", "error", "emails", "beats"),
    [
        (signals.problem_started, None, ["ops@example.com"], True),
        (signals.problem_started, None, [], True),
        (signals.problem_started, OSError(), ["ops@example.com"], False),
        (signals.problem_started, OSError(), [], False),
        (signals.problem_ended, None, ["ops@example.com"], False),
        (signals.problem_ended, None, [], True),
    ],
)
def test_a_receiver_delivers_unless_it_raises(
    site, settings, listen, *, signal, error, emails, beats
):
    settings.PGJOBS = settings.PGJOBS | {"ALERT_EMAILS": emails}
    listen(signal, error)
    site.alert()

    assert site.beats_after(HOUR) is beats


def test_a_recovery_that_has_no_receiver_keeps_it(site, settings, listen):
    settings.PGJOBS = settings.PGJOBS | {"ALERT_EMAILS": []}
    listen(signals.problem_started)
    site.alert()
    CronSchedule.objects.all().delete()

    assert site.beats_after(2 * MINUTE)
    assert site.beats_after(10 * MINUTE)


def test_a_site_without_a_channel_keeps_it(site, settings):
    settings.PGJOBS = settings.PGJOBS | {"ALERT_EMAILS": []}
    site.alert()

    assert site.beats_after(HOUR)


def test_it_resumes_with_other_channels(site, settings, web):
    site.alert()
    assert not site.beats_after(HOUR)

    settings.PGJOBS = settings.PGJOBS | {"ALERT_WEBHOOK_URL": web.url}

    assert site.beats_after(MINUTE)


def test_it_resumes_an_hour_after_the_problem_is_gone(site):
    site.alert()
    CronSchedule.objects.all().delete()

    assert not site.beats_after(10 * MINUTE)
    assert not site.beats_after(59 * MINUTE)
    assert site.beats_after(MINUTE)


def test_it_resumes_when_the_alert_is_no_longer_retried(site):
    site.alert()

    assert not site.beats_after(DAY - MINUTE)
    assert site.beats_after(MINUTE)
