"""Alerts reach each channel once, whichever process sends them and whatever fails."""

from __future__ import annotations

import threading
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from io import StringIO

import django
import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError, call_command
from django.db import connections

from django_pgjobs import signals
from django_pgjobs.alerts import Alert
from django_pgjobs.conf import PgJobsSettings, get_settings
from django_pgjobs.monitoring.alerts.channels import configured_channels
from django_pgjobs.monitoring.alerts.ledger import Delivery
from django_pgjobs.monitoring.alerts.senders import Sender
from django_pgjobs.monitoring.alerts.watcher import Watcher, create_watchers
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.store.execute import run
from django_pgjobs.store.maintenance.upkeep import take_leadership
from django_pgjobs.store.monitoring.alerts import save_alerts, take_alerts
from tests import factories
from tests.fixtures.workers import wait_until
from tests.monitoring.alerts.watching import received
from tests.security.roles import create_role

pytestmark = pytest.mark.quick

__all__ = ["received"]

HOUR = timedelta(hours=1)

ALERT = Alert(
    id="1",
    kind="test",
    text="Schedule '<!channel>\n&' is overdue.",
    detail="Fix it.",
    is_error=True,
    database="default",
    started_at=datetime(2027, 1, 4, tzinfo=UTC),
)


@pytest.fixture
def watch(connection, settings, web):
    """Return a function that makes a watcher, on a site whose maintenance is running."""
    settings.PGJOBS = {
        "ALERT_EMAILS": ["ops@example.com"],
        "ALERT_WEBHOOK_URL": web.url,
        "ALERT_HEARTBEAT_URL": f"{web.url}/ping",
        "ALERT_INTERVAL": timedelta(seconds=0.1),
        # Missing partitions would be another problem.
        "MAINTENANCE_DDL": False,
    }
    take_leadership(connection, name="maintenance", leader_id="x", term=HOUR)
    watchers = []
    yield lambda: watchers.append(Watcher(get_settings())) or watchers[-1]
    for watcher in watchers:
        watcher.resign()


def run_until(watcher, condition):
    wait_until(lambda: watcher.step() or condition(), "the alerts are delivered")


@pytest.mark.slow
def test_a_failed_delivery_is_retried_without_repeating_the_others(
    watch, web, received, mailoutbox, connection
):
    web.statuses += [500, 302]
    for _ in range(3):
        factories.dead_job(fingerprint="f", error_message="of Ann", payload={"name": "Ann"})
    first = watch()
    run_until(first, lambda: web.texts and mailoutbox and received)
    first.resign()

    connection.execute("DELETE FROM jobs_completed")
    run_until(watch(), lambda: len(web.texts) == len(mailoutbox) == len(received) == 2)

    began, ended = received
    assert (began.kind, began.id, began.ended_at) == ("dead_jobs", ended.id, None)
    assert ended.ended_at is not None
    texts = [*web.texts, *(mail.subject + mail.body for mail in mailoutbox)]
    assert [began.text in text and "Ann" not in text for text in texts] == [True] * 4
    assert set(web.pings) == {"/ping"}


def test_only_the_holder_of_the_lease_reads_and_stores_the_state(connection):
    assert take_alerts(connection, watcher_id="a", term=HOUR).state == "{}"
    assert take_alerts(connection, watcher_id="b", term=HOUR).state is None
    assert save_alerts(connection, '{"a": 1}', watcher_id="a", term=timedelta(0))

    assert take_alerts(connection, watcher_id="b", term=HOUR).state == '{"a": 1}'
    assert not save_alerts(connection, "{}", watcher_id="a", term=HOUR)


def test_an_erasure_removes_a_stored_alert_for_good(connection):
    take_alerts(connection, watcher_id="a", term=HOUR)
    save_alerts(connection, '{"text": "Ann Lee"}', watcher_id="a", term=HOUR)

    run(connection, "administer/erase_text", {"text": "ann lee"})

    assert not save_alerts(connection, '{"text": "Ann Lee"}', watcher_id="a", term=HOUR)
    assert connection.execute("SELECT state FROM pgjobs_alerts").fetchone() == ({},)


def test_the_worker_role_may_check_for_problems(db):
    factories.dead_job()
    with connections["default"].cursor() as cursor:
        cursor.execute(f"SET LOCAL ROLE {create_role(cursor, 'worker')}")

        assert take_alerts(cursor.db, watcher_id="a", term=HOUR)
        assert "dead_jobs" in {
            one.kind for one in read_health_data(cursor.db, get_settings()).problems
        }
        assert save_alerts(cursor.db, "{}", watcher_id="a", term=HOUR)
        cursor.execute("RESET ROLE")


@pytest.mark.slow
def test_only_the_last_holder_reports_an_outage(watch, received, connect):
    holder, standby, locker = watch(), watch(), connect()
    holder.step()
    locker.execute("UPDATE pgjobs_alerts SET expires_at = now() + interval '1 hour'")
    standby.step()

    with locker.transaction():
        locker.execute("LOCK TABLE pgjobs_alerts")
        for _ in range(2):
            standby.step()
        run_until(holder, lambda: received)
    standby.step()
    run_until(holder, lambda: len(received) == 2)

    assert [(one.kind, one.id) for one in received] == [("unavailable", received[0].id)] * 2


def test_a_delivery_that_hangs_is_abandoned_and_retried():
    calls, release = [], threading.Event()

    def channel(alert):
        calls.append(alert)
        if len(calls) == 1:
            release.wait()

    sender = Sender("email", channel, interval=timedelta(0), on_end=lambda: None, deadline=0)
    deliveries = [Delivery(alert=ALERT, channels=["email", "webhook"])]

    def is_delivered():
        sender.deliver(deliveries)
        sender.mark_delivered(deliveries)
        return deliveries[0].channels == ["webhook"]

    wait_until(is_delivered, "the retry succeeds")
    release.set()


def test_names_cannot_break_a_header_or_mention_a_channel(watch, web, mailoutbox):
    for channel in configured_channels(get_settings()).values():
        channel(ALERT)

    assert "&lt;!channel&gt;\n&amp;" in web.texts[0]
    assert "<!channel> &" in mailoutbox[0].subject


def test_a_name_is_no_mention_or_link_in_markdown_but_an_address_stays(watch, web):
    name = "@channel _@here_ [Log in](https://shop.example) ann@shop.example"

    configured_channels(get_settings())["webhook"](replace(ALERT, text=name, detail=name))

    (text,) = web.texts
    assert not any(markup in text for markup in ("@channel", "@here", "]("))
    assert text.replace("\u200b", "").count(name) == text.count("ann@shop.example") == 2


@pytest.mark.parametrize(
    ("given", "admin"),
    [
        (None, "https://shop.example/admin/"),
        ("http://shop.example", "http://shop.example/admin/"),
        ("https://shop.example/staff", "https://shop.example/staff/"),
        ("https://shop.example/staff/django_pgjobs/", "https://shop.example/staff/"),
    ],
)
@pytest.mark.usefixtures("watch")
def test_an_alert_names_the_site_and_links_to_it(web, mailoutbox, settings, given, admin):
    settings.ALLOWED_HOSTS = ["*", "localhost", "10.0.0.1", ".shop.example"]
    settings.PGJOBS = settings.PGJOBS | {"ALERT_ADMIN_URL": given}

    for channel in configured_channels(get_settings()).values():
        channel(ALERT)

    assert "(shop.example)" in mailoutbox[0].subject
    assert "(shop.example)" in web.texts[0]
    assert web.texts[0].split()[-1] == mailoutbox[0].body.split()[-1] == f"{admin}django_pgjobs/"


@pytest.mark.parametrize("given", [None, "https://shop.example/shop/admin"])
def test_a_link_has_the_script_prefix_once(watch, web, settings, given):
    settings.ALLOWED_HOSTS = ["shop.example"]
    settings.FORCE_SCRIPT_NAME = "/shop"
    settings.PGJOBS = settings.PGJOBS | {"ALERT_ADMIN_URL": given}

    call_command("pgjobs_test_alert", stdout=StringIO())

    assert web.texts[0].split()[-1] == "https://shop.example/shop/admin/django_pgjobs/"


def test_an_alert_is_sent_without_a_link_if_the_urlconf_is_broken(watch, web, settings):
    settings.ALLOWED_HOSTS, settings.ROOT_URLCONF = ["shop.example"], "no.such.module"
    warnings = StringIO()

    call_command("pgjobs_test_alert", stdout=StringIO(), stderr=warnings)

    assert "https:" not in web.texts[0]
    assert "ALERT_ADMIN_URL" in warnings.getvalue()


def test_nothing_runs_without_a_setting_or_a_receiver():
    assert create_watchers([PgJobsSettings()]) == []


def test_the_test_alert_uses_every_channel_and_names_the_one_that_fails(watch, web, mailoutbox):
    web.statuses.append(404)

    with pytest.raises(CommandError, match=r"webhook.*404") as raised:
        call_command("pgjobs_test_alert", stdout=StringIO())

    assert (len(mailoutbox), web.pings) == (1, ["/ping"])
    assert web.url not in str(raised.value)


def test_the_test_alert_skips_the_heartbeat_if_every_channel_fails(settings, web):
    settings.PGJOBS = {"ALERT_WEBHOOK_URL": web.url, "ALERT_HEARTBEAT_URL": f"{web.url}/ping"}
    web.statuses.append(404)
    output = StringIO()

    with pytest.raises(CommandError, match=r"webhook.*404"):
        call_command("pgjobs_test_alert", stdout=output, stderr=StringIO())

    assert web.pings == []
    assert "heartbeat: not requested, because no channel" in output.getvalue()


def test_the_test_alert_requests_a_heartbeat_that_has_no_channel_beside_it(settings, web):
    settings.PGJOBS = {"ALERT_HEARTBEAT_URL": f"{web.url}/ping"}

    call_command("pgjobs_test_alert", stdout=StringIO(), stderr=StringIO())

    assert web.pings == ["/ping"]


@pytest.mark.parametrize(
    ("signal", "raises", "is_heard"),
    [
        (signals.problem_started, True, False),
        (signals.problem_started, False, True),
        (signals.problem_ended, True, True),
    ],
    ids=["failing", "working", "only recoveries"],
)
def test_the_test_alert_judges_receivers_like_the_watcher(settings, web, signal, raises, is_heard):
    settings.PGJOBS = {"ALERT_HEARTBEAT_URL": f"{web.url}/ping"}
    output = StringIO()

    def page(**kwargs):
        if raises:
            raise OSError("The pager is down.")

    signal.connect(page)
    try:
        call_command("pgjobs_test_alert", stdout=output, stderr=StringIO())
    finally:
        signal.disconnect(page)

    assert (bool(web.pings), "signal: sent" in output.getvalue()) == (is_heard, is_heard)


@pytest.mark.parametrize("name", ["console", "dummy", "locmem", "smtp"])
def test_the_test_alert_names_a_backend_that_delivers_nothing(settings, smtp, name):
    settings.PGJOBS = {"ALERT_EMAILS": ["ops@example.com"]}
    backend, output = f"django.core.mail.backends.{name}.EmailBackend", StringIO()
    if django.VERSION >= (6, 1):
        options = {"host": "127.0.0.1", "port": smtp.port} if name == "smtp" else {}
        settings.MAILERS = {"default": {"BACKEND": backend, "OPTIONS": options}}
    else:
        settings.EMAIL_BACKEND = backend
        settings.EMAIL_HOST, settings.EMAIL_PORT = "127.0.0.1", smtp.port

    call_command("pgjobs_test_alert", stdout=output, stderr=StringIO())

    assert ("email: sent" if name == "smtp" else backend) in output.getvalue()


def test_the_test_alert_needs_a_channel():
    with pytest.raises(CommandError, match="ALERT_EMAILS"):
        call_command("pgjobs_test_alert")


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("ALERT_EMAILS", ["ops"]),
        ("ALERT_EMAILS", [("Ann", "ann@example.com")]),
        ("ALERT_WEBHOOK_URL", "hooks.example.com/hunter2"),
        ("ALERT_WEBHOOK_URL", "https://me:hunter2@example.com/"),
        ("ALERT_HEARTBEAT_URL", "https://example.com/hunter2 x"),
        ("ALERT_HEARTBEAT_URL", "https://example.com:hunter2/"),
        ("ALERT_ADMIN_URL", "/admin/"),
        ("ALERT_INTERVAL", timedelta(days=1)),
    ],
)
def test_a_setting_that_cannot_work_is_rejected_without_quoting_a_secret(key, value):
    with pytest.raises(ImproperlyConfigured, match=key) as raised:
        PgJobsSettings.from_mapping({key: value})

    assert "hunter2" not in str(raised.value)
