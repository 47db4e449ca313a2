"""Queued email is retried and kept private, and error mail bypasses the queue."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from datetime import timedelta
from io import StringIO
from runpy import run_path
from smtplib import SMTPRecipientsRefused

import django
import pytest
from django.contrib.auth.forms import PasswordResetForm
from django.contrib.auth.models import User
from django.core import mail
from django.core.exceptions import ImproperlyConfigured
from django.core.mail.backends.base import BaseEmailBackend
from django.core.mail.backends.smtp import EmailBackend as SMTPBackend
from django.core.management import call_command
from django.db import DatabaseError, connection, transaction
from django.db.backends.signals import connection_created
from django.urls import include, path
from django.utils.log import AdminEmailHandler

from django_pgjobs import operations
from django_pgjobs.definitions.privacy.encryption import stored_arguments
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.mail import EmailBackend, delivery, send_email
from django_pgjobs.mail.serialization import serialize
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import enqueued, run_jobs
from tests import factories
from tests.mail.sending import ANN, BOB, CAT, attempt, recipients, send

# Django 6.1 deprecates fail_silently and auth_user, and aiosmtpd one of its own attributes.
pytestmark = [
    pytest.mark.quick,
    pytest.mark.filterwarnings("ignore:.*(fail_silently|auth_user|login_data).*deprecated"),
]

urlpatterns = [path("", include("django.contrib.auth.urls"))]


def output_of(*args):
    call_command(*args, stdout=(output := StringIO()), stderr=StringIO())
    return output.getvalue()


def test_a_password_reset_outlasts_an_outage_and_is_then_deleted(server, settings):
    settings.ROOT_URLCONF = __name__
    User.objects.create(username="ann", email=ANN, password="usable")
    form = PasswordResetForm({"email": ANN})
    assert form.is_valid()

    with server.outage():
        form.save(domain_override="shop.example")
        assert [attempt() for _ in range(4)] == ["failed"] * 4
    assert attempt() == "completed"

    (envelope,), payload = server.received, CompletedJob.objects.get().payload
    assert b"http://shop.example/reset/" in envelope.content
    assert payload["message_id"].startswith("<")
    assert payload["message_id"].encode() in envelope.content
    assert payload.keys() == {"recipients", "senders", "message_id", "mailer"}


def test_a_rollback_sends_nothing(server):
    with transaction.atomic():
        assert send() == 1
        transaction.set_rollback(True)

    assert run_jobs() == server.received == []


@pytest.mark.parametrize(
    ("step", "reply", "status"),
    [
        (ANN, "451 Later", "failed"),
        (ANN, "550 Unknown", "dead"),
        ("DATA", "550 5.4.5 Daily sending limit exceeded", "failed"),
        ("DATA", "452 Full", "failed"),
        ("DATA", "554 Spam", "failed"),
        # Google Workspace's relay, and Microsoft 365's throttling and blocked senders.
        (
            "DATA",
            "550-5.7.1 Daily SMTP relay limit exceeded for user\r\n550 5.7.1 gsmtp",
            "failed",
        ),
        ("DATA", "550 5.2.251 Sender throttled due to continuous mailbox full errors.", "failed"),
        ("MAIL", "550 5.1.8 Access denied, bad outbound sender", "failed"),
        ("MAIL", "550 5.7.705 Access denied, tenant has exceeded threshold", "failed"),
        # RFC 1870 and RFC 3463.
        ("MAIL", "552 Message size exceeds fixed maximum message size", "dead"),
        ("MAIL", "501 5.1.7 Bad sender address syntax", "dead"),
        ("DATA", "552 5.3.4 Message too big for system", "dead"),
        ("DATA", "554 5.6.0 Corrupt message content", "dead"),
        ("DATA", "550 User unknown", "dead"),
    ],
)
def test_only_temporary_errors_are_retried(server, step, reply, status):
    server.replies[step] = reply
    send()

    assert attempt() == status


class OwnSMTPConnection(SMTPBackend):
    def open(self):
        return super().open()


class OwnSMTPCleanup(SMTPBackend):
    def close(self):
        super().close()


@pytest.mark.parametrize("backend", ["OwnSMTPConnection", "OwnSMTPCleanup"])
def test_an_error_at_quit_is_ignored(server, configure, backend):
    configure(f"{__name__}.{backend}")
    server.replies["QUIT"] = "500 " + "too long" * 2000
    send()

    assert (attempt(), server.quits) == ("completed", 1)


def test_mail_waits_for_a_wrong_password_to_be_fixed(configure):
    configure(password="wrong")
    send()
    assert attempt() == "failed"

    configure(password="right")
    assert attempt() == "completed"


def test_retries_and_redrives_go_only_to_the_refused_recipients(server):
    server.replies = {BOB: "451 Later", CAT: "550 Unknown"}
    send(ANN, BOB, CAT)
    assert attempt() == "failed"
    del server.replies[BOB]
    assert attempt() == "dead"
    del server.replies[CAT]
    operations.redrive([CompletedJob.objects.get().id])

    assert attempt() == "completed"
    assert recipients(server) == [[ANN], [BOB], [CAT]]
    assert len({envelope.content for envelope in server.received}) == 1


def test_a_crash_after_delivery_sends_no_duplicate(server):
    send()
    run_jobs(crash_after="handler")

    assert (attempt(), recipients(server)) == ("completed", [[ANN]])


def test_smtp_has_a_timeout():
    assert EmailBackend().create_real_backend().timeout == 60
    assert EmailBackend(timeout=5).create_real_backend().timeout == 5
    assert EmailBackend(timeout=0).create_real_backend().timeout == 0


def test_credentials_are_used_at_once_instead_of_stored(server):
    assert send(auth_user="ann", auth_password="right") == 1

    assert (enqueued(send_email), recipients(server)) == ([], [[ANN]])


def test_a_silenced_failure_leaves_the_transaction_usable(caplog):
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")

        assert send(fail_silently=True) == ActiveJob.objects.count() == 0
    assert "read-only" in caplog.text


def test_a_raised_failure_leaves_the_transaction_usable():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")
        with pytest.raises(DatabaseError, match="read-only"):
            send()

        assert not ActiveJob.objects.exists()


def test_one_message_in_autocommit_takes_one_statement(django_assert_num_queries):
    send()
    with django_assert_num_queries(1):
        assert send() == 1

    assert len(enqueued(send_email)) == 2


def test_every_message_with_a_recipient_is_sent_and_counted(server):
    direct = mail.EmailMessage(to=[ANN])
    direct.bypass_queue = True
    queued = [mail.EmailMessage(cc=[BOB]), mail.EmailMessage(bcc=[CAT])]

    assert EmailBackend().send_messages([direct, *queued, mail.EmailMessage()]) == 3
    assert EmailBackend().send_messages(None) == 0
    run_jobs()

    assert sorted(recipients(server)) == [[ANN], [BOB], [CAT]]


def test_mail_that_only_resembles_mail_to_admins_is_queued(settings):
    settings.ADMINS = [ANN if django.VERSION >= (6, 0) else ("Ann", ANN)]
    settings.SERVER_EMAIL, settings.EMAIL_SUBJECT_PREFIX = CAT, "[Shop] "

    mail.send_mail("Hi", "", CAT, [ANN])
    mail.send_mail("[Shop] Hi", "", BOB, [ANN])
    mail.send_mail("[Shop] Hi", "", CAT, [BOB])
    mail.send_mail("Re: [Shop] Hi", "", CAT, [ANN])
    mail.EmailMessage("[Shop] Hi", "", CAT, [ANN], bcc=[BOB]).send()

    assert ActiveJob.objects.count() == 5


def test_fail_silently_covers_direct_and_oversized_mail(server, settings):
    settings.PGJOBS = {"MAX_PAYLOAD_BYTES": 100, "MAX_STORED_PAYLOAD_BYTES": 100}
    server.replies[ANN] = "550 Unknown"
    direct, oversized = mail.EmailMessage(to=[ANN]), mail.EmailMessage(to=[BOB])
    direct.bypass_queue = True

    assert EmailBackend(fail_silently=True).send_messages([direct, oversized]) == 0
    with pytest.raises(SMTPRecipientsRefused):
        direct.send()
    with pytest.raises(ValueError, match="Header"):
        EmailBackend(fail_silently=True).send_messages([mail.EmailMessage("a\nb", to=[BOB])])


def test_async_code_learns_that_its_mail_was_not_enqueued(connection):
    async def view():
        send()

    connection.execute("ALTER TABLE jobs_active ADD CONSTRAINT closed CHECK (false)")
    try:
        with pytest.raises(DatabaseError, match="closed"):
            asyncio.run(view())
    finally:
        connection.execute("ALTER TABLE jobs_active DROP CONSTRAINT closed")


def test_a_delivery_deletes_no_other_content(server):
    other = factories.failed_job(payload={"content": "Private"})
    send()

    run_jobs()

    assert ActiveJob.objects.get().payload == other.payload


def test_a_refused_sender_is_not_tried_again_at_once(server):
    server.most = -1
    send()

    assert (attempt(), len(server.connections)) == ("failed", 1)


def test_async_code_can_send_and_leaves_no_connection_open(settings, on_signal):
    settings.PGJOBS = {"EMAIL_QUEUE": "email"}
    opened = []
    on_signal(
        connection_created, lambda connection, **kwargs: opened.append(connection.connection)
    )

    async def view():
        return send()

    assert asyncio.run(view()) == ActiveJob.objects.of_queue("email").count() == 1
    assert [one.closed for one in opened] == [True]


def test_the_content_is_never_displayed(admin_client):
    send()
    job, jobs = ActiveJob.objects.get(), "/admin/django_pgjobs/activejob/"
    urls = [f"{jobs}?q={ANN}", f"{jobs}{job.id}/change/", f"{jobs}?csv=1"]

    pages = [admin_client.get(url, follow=True).getvalue().decode() for url in urls]
    pages += [output_of("pgjobs_show", job.id, *flags) for flags in ([], ["--json"])]

    listed, *others = pages
    # Its row has the recipient in place of the arguments.
    assert f"/{job.id}/change/" in listed
    assert all("[redacted]" in page for page in others)
    for page in pages:
        assert stored_arguments(job)["content"][:20] not in page


@pytest.mark.parametrize("option", [{"redact": "typo"}, {"redact": True}, {"large_payload": 1}])
def test_the_options_that_it_uses_are_validated(declare, option):
    def handler(text): ...

    with pytest.raises(InvalidHandler, match=next(iter(option))):
        declare(name="handler", **option)(handler)


def test_no_file_outlives_the_delivery(settings):
    settings.STORAGES = {"jobs": {"BACKEND": "django.core.files.storage.InMemoryStorage"}}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs"}
    mail.send_mail("Hi", "\n".join(map(str, range(50_000))), None, [ANN])

    assert len(ActiveJob.objects.get().payload["content"]["$encrypted"][1]) > 64 * 1024


def declare_again():
    """Return the jobs for single and bulk mail, which read the settings at import."""
    for one in (send_email, delivery.send_bulk_email):
        registry._definitions.pop(one.name)
    module = run_path(delivery.__file__, run_name=delivery.__name__)
    return module["send_email"], module["send_bulk_email"]


def test_bulk_mail_has_its_own_limits_besides_those_of_all_mail(settings, declare):
    limits = {name: [{"name": name, "per_second": 1}] for name in ("limits", "bulk_limits")}
    settings.PGJOBS = {"EMAIL_OPTIONS": limits}

    names = [{limit.name for limit in job.definition.limits} for job in declare_again()]

    assert names == [{"limits"}, {"limits", "bulk_limits"}]


def test_mail_is_retried_for_days_and_keeps_no_log():
    job = send_email.definition

    assert (job.max_attempts, job.backoff.cap) == (60, timedelta(hours=1))
    assert (job.timeout, job.keep_logs) == (timedelta(minutes=15), "none")


def test_mail_is_encrypted_if_the_project_has_keys(server, settings, declare):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [output_of("pgjobs_encrypt", "--new-key").split()[0]]}
    job, _ = declare_again()
    message = mail.EmailMessage(to=[ANN])
    content = serialize(message, message.message().as_bytes())
    job.enqueue(recipients=[ANN], senders=[], message_id="", mailer=None, content=content)

    assert content not in str(ActiveJob.objects.get().payload)
    assert (attempt(), recipients(server)) == ("completed", [[ANN]])
    assert "content" not in CompletedJob.objects.get().payload


def test_an_erasure_finds_mail_by_address(server):
    mail.EmailMessage(bcc=[f"Ann <{ANN}>"]).send()
    mail.EmailMessage(to=[CAT], reply_to=[CAT, ANN]).send()
    mail.EmailMessage(to=[CAT], from_email=ANN).send()
    send(BOB)
    operations.erase(operations.Person(text=ANN))
    run_jobs()

    assert recipients(server) == [[BOB]]


def test_mail_to_admins_survives_a_broken_transaction(server, settings):
    settings.ADMINS = [ANN if django.VERSION >= (6, 0) else ("Ann", ANN)]
    with transaction.atomic(), connection.cursor() as cursor:
        with suppress(DatabaseError):
            cursor.execute("SELECT 1 / 0")
        mail.mail_admins("Help", "It broke.")
        AdminEmailHandler().handle(logging.makeLogRecord({"msg": "It broke."}))
        transaction.set_rollback(True)

    assert recipients(server) == [[ANN], [ANN]]


def test_a_log_handler_needs_no_database_and_cannot_loop(server, django_assert_num_queries):
    class ToSupport(logging.Handler):
        def emit(self, record):
            send(BOB)

    with django_assert_num_queries(0):
        ToSupport().handle(logging.makeLogRecord({}))
        with server.outage():
            ToSupport().handle(logging.makeLogRecord({}))

    assert recipients(server) == [[BOB]]


class Exiting(BaseEmailBackend):
    def send_messages(self, messages):
        raise SystemExit


def test_mail_is_retried_if_the_backend_exits(configure):
    configure(f"{__name__}.Exiting")
    send()

    assert attempt() == "failed"


class Returning(BaseEmailBackend):
    def send_messages(self, messages):
        return messages[0].send()


def test_the_real_backend_cannot_be_the_queue(configure):
    configure("django_pgjobs.mail.EmailBackend")
    with pytest.raises(ImproperlyConfigured):
        send()

    configure(f"{__name__}.Returning")
    send()
    with pytest.raises(ImproperlyConfigured):
        run_jobs(max_jobs=3)


def test_alerts_bypass_the_queue(server):
    assert "email: sent\n" in output_of("pgjobs_test_alert")
    assert recipients(server) == [["ops@example.com"]]


class Enqueueing(BaseEmailBackend):
    def send_messages(self, messages):
        send_email.enqueue(recipients=[], senders=[], message_id="", mailer=None)


class Unknown(BaseEmailBackend):
    def send_messages(self, messages):
        return 1


@pytest.mark.parametrize(
    ("backend", "verdict"),
    [
        (f"{__name__}.Enqueueing", "not delivered"),
        (f"{__name__}.Unknown", "only queues"),
        ("django.core.mail.backends.locmem.EmailBackend", "not delivered"),
    ],
)
def test_the_test_alert_notices_a_backend_that_may_not_deliver(configure, backend, verdict):
    configure(backend)

    assert verdict in output_of("pgjobs_test_alert")
