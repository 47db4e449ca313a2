"""Mail takes job options, a newsletter holds up no other mail, and a run shares its connection."""

from __future__ import annotations

import json
import os
import ssl
from contextlib import closing, suppress
from datetime import timedelta

import pytest
from django.core import mail
from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone

from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.mail import EmailBackend, email_options, smtp
from django_pgjobs.mail.options import read_limits
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.fixtures.workers import wait_until
from tests.mail.sending import ANN, recipients, send
from tests.security.certificates import write_certificate

from .conftest import Server

pytestmark = [pytest.mark.quick, pytest.mark.filterwarnings("ignore:.*login_data.*deprecated")]


def send_newsletter(count):
    mail.send_mass_mail([("News", "Hi", None, [f"{one}@example.com"]) for one in range(count)])


def stored(*fields):
    return list(ActiveJob.objects.order_by("id").values_list(*fields))


def test_the_most_specific_option_wins(settings):
    settings.PGJOBS = {"EMAIL_QUEUE": "email", "EMAIL_OPTIONS": {"priority": 1, "delay": 60}}
    message, at = mail.EmailMessage(to=[ANN]), timezone.now() + timedelta(days=1)
    message.pgjobs_options = {"priority": 3, "at": at}
    with email_options(priority=2), email_options(queue="other", expires="1 hour"):
        send()
        message.send()
    send()

    assert stored("queue_name", "priority") == [("other", 2), ("other", 3), ("email", 1)]
    assert stored("scheduled_at", "expires_at")[1] == (at, at + timedelta(hours=1))


@pytest.mark.parametrize("options", [{"unique_key": "a"}, {"priority": "high"}])
def test_a_bad_option_raises_in_the_caller(options):
    with pytest.raises(InvalidOption, match=next(iter(options))), email_options(**options):
        send()


@pytest.mark.parametrize("value", [["a"], {"group": "a"}, {"delay": "x"}, {"limits": {"a": 1}}])
def test_a_bad_setting_is_explained(settings, value):
    settings.PGJOBS = {"EMAIL_OPTIONS": value}

    with pytest.raises(ImproperlyConfigured, match="EMAIL_OPTIONS"):
        read_limits("limits")


@pytest.mark.parametrize(("count", "name"), [(11, "send_bulk_email"), (10, "send_email")])
def test_a_call_with_many_messages_is_bulk_at_the_same_priority(count, name):
    send_newsletter(count)

    assert set(stored("job_name", "priority")) == {(f"django_pgjobs.mail.{name}", 0)}


def test_many_messages_can_be_urgent_at_the_sites_priority(settings):
    limits = {name: [{"name": name, "per_second": 1}] for name in ("limits", "bulk_limits")}
    settings.PGJOBS = {"EMAIL_OPTIONS": {"priority": 5, **limits}}

    with email_options(bulk=False):
        send_newsletter(11)

    assert set(stored("job_name", "priority")) == {("django_pgjobs.mail.send_email", 5)}
    assert [limit.name for limit in read_limits(*limits)] == ["limits", "bulk_limits"]


def test_a_block_sets_the_tenant_attempts_and_tags_until_it_raises(settings):
    settings.PGJOBS = {"EMAIL_QUEUE": "email", "EMAIL_OPTIONS": {"queue": "other", "delay": 3600}}
    with suppress(KeyError), email_options(tenant=7, max_attempts=2, tags=["news"]):
        send()
        raise KeyError
    send()

    assert stored("tenant_id", "max_attempts", "meta__tags") == [(7, 2, ["news"]), (0, 60, None)]
    assert set(stored("queue_name", "status")) == {("other", "scheduled")}


def test_an_inner_delay_replaces_an_outer_time():
    with email_options(at=timezone.now() + timedelta(days=1)), email_options(delay=0):
        send()

    assert stored("status") == [("pending",)]


def test_a_loop_can_be_bulk_and_yields_at_a_limit(settings):
    limits = [{"name": "smtp", "per_second": 1}]
    settings.PGJOBS = {"EMAIL_OPTIONS": {"limits": limits}, "CONCURRENCY": 1}
    with email_options(bulk=True):
        send()
        send()
    send()

    assert [
        (name.endswith("bulk_email"), one) for name, one in stored("job_name", "priority")
    ] == [
        (True, 0),
        (True, 0),
        (False, 1),
    ]


@pytest.mark.parametrize(("most", "connections"), [(None, 1), (2, 2)])
def test_a_run_of_mail_shares_a_connection_while_the_server_allows(server, most, connections):
    server.most = most
    send_newsletter(4)
    run_jobs()

    assert (len(server.received), len(server.connections)) == (4, connections)


def test_a_closed_connection_costs_no_attempt(server):
    send()
    run_jobs()
    with server.outage():
        send()
    run_jobs()

    assert recipients(server) == [[ANN], [ANN]]


def test_another_account_gets_its_own_connection(server, configure):
    for password in ("", "right"):
        configure(password=password)
        send()
        run_jobs()

    assert (len(server.connections), server.logins) == (2, 1)


def test_an_idle_connection_goes_to_one_job_with_the_same_account(monkeypatch):
    def reuses(**changes):
        session = smtp.Session(EmailBackend().create_real_backend(), [])
        vars(session.backend).update(changes)
        session.reuse()
        return session.is_reused

    send()
    run_jobs()
    ((backend, (_, timer)),) = smtp._idle.items()
    names = ["host", "port", "username", "password", "use_tls", "use_ssl", "ssl_certfile"]

    with closing(backend.connection):
        assert [name for name in names if reuses(**{name: "other"})] == []
        with monkeypatch.context() as forked:
            forked.setattr(os, "getpid", lambda: 0)
            assert not reuses()
        assert [reuses(), reuses()] == [True, False]
    assert (timer.daemon, timer.finished.is_set()) == (True, True)


def test_an_idle_connection_is_closed(server, monkeypatch):
    monkeypatch.setattr(smtp, "_IDLE_TIMEOUT", 0)
    send()
    run_jobs()

    assert wait_until(lambda: server.quits, "the worker says QUIT") == 1
    assert not smtp._idle


@pytest.mark.exhaustive
def test_a_reset_overtakes_a_limited_newsletter_over_tls(processes, settings, tmp_path):
    count = int(os.environ.get("PGJOBS_EMAILS", "120"))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate := write_certificate(tmp_path / "smtp.pem"))
    server, limit = Server(tls), {"name": "smtp", "per_second": 40}
    settings.PGJOBS = options = {"EMAIL_OPTIONS": {"limits": [limit]}}
    processes.environment |= {
        "DJANGO_SETTINGS_MODULE": "tests.mail.worker_settings",
        "PGJOBS_TEST_SETTINGS": json.dumps(options | {"LEASE_DURATION": 60}),
        "PGJOBS_TEST_SMTP_PORT": str(server.port),
        "SSL_CERT_FILE": str(certificate),
    }
    send_newsletter(count)
    send(ANN)

    server.start()
    try:
        worker = processes.worker("--maintain")
        processes.wait_until_empty(patience=60 + count / 5)
        worker.kill()
        wait_until(lambda: not any(one.transport for one in server.connections), "they close")
    finally:
        server.controller.stop()

    position = recipients(server).index([ANN]) + 1
    print(f"{server.logins} logins, and the reset was number {position}")
    assert len(server.received) == count + 1
    assert 0 < server.logins <= 50
    assert position <= 50
