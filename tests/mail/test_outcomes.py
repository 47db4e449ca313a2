"""A job's outcome is what the provider did, and a message is never changed in silence."""

from __future__ import annotations

import asyncio
import json
import zlib
from base64 import b64decode, b64encode
from datetime import timedelta
from email import message_from_bytes, policy
from email.utils import parseaddr
from random import Random
from types import SimpleNamespace

import pytest
import requests
from anymail.backends.test import EmailBackend as FakeApi
from anymail.exceptions import AnymailAPIError, AnymailCancelSend
from anymail.message import AnymailRecipientStatus
from anymail.signals import post_send, pre_send
from django.core import mail
from django.core.mail import EmailMessage, EmailMultiAlternatives
from django.core.mail.backends import smtp
from django.core.mail.backends.base import BaseEmailBackend
from django.utils.translation import gettext_lazy

from django_pgjobs import operations
from django_pgjobs.definitions.privacy.encryption import stored_arguments
from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.schema.mail_names import REFUSED_MAIL, REFUSED_RECIPIENT, UNKNOWN_ADDRESS
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.mail.sending import ANN, BOB, CAT, attempt, recipients, send

provider = SimpleNamespace()


class Api(FakeApi):
    def post_to_esp(self, payload, message):
        super().post_to_esp(payload, message)
        if provider.error:
            raise provider.error
        addresses = [parseaddr(one)[1] for one in message.recipients()]
        statuses = {one: provider.statuses.get(one, "sent") for one in addresses}
        return {"recipient_status": {k: AnymailRecipientStatus(1, v) for k, v in statuses.items()}}


class ChangingSMTP(smtp.EmailBackend):
    def send_messages(self, messages):
        provider.before(messages[0])
        count = super().send_messages(messages)
        provider.after()
        return count


@pytest.fixture
def api(configure):
    vars(provider).update(statuses={}, error=None)
    configure(f"{__name__}.Api")
    receivers = []

    def connect(signal, receiver):
        receivers.append((signal, receiver))
        signal.connect(receiver)

    yield connect
    for signal, receiver in receivers:
        signal.disconnect(receiver)


@pytest.fixture
def changing(configure):
    vars(provider).update(before=lambda message: None, after=lambda: None)
    configure(f"{__name__}.ChangingSMTP")


def raising(error):
    def fail(*args, **kwargs):
        raise error

    return fail


def test_an_error_in_post_send_is_only_logged(api, caplog):
    api(post_send, lambda message, **kwargs: message.user)
    message = EmailMessage(to=[ANN])
    message.user = object()
    message.send()

    assert (attempt(), len(mail.outbox)) == ("completed", 1)
    assert "'user'" in caplog.text


@pytest.mark.parametrize("error", [KeyError, SystemExit])
def test_accepted_smtp_mail_is_not_sent_again(server, changing, error):
    provider.after = raising(error)
    send()
    attempt()

    assert (attempt(), recipients(server)) == ("completed", [[ANN]])


class LikeSES(BaseEmailBackend):
    def send_messages(self, messages):
        messages[0].extra_headers["message_id"] = "1"
        raise KeyError


def test_an_error_after_django_ses_has_sent_is_only_logged(configure):
    configure(f"{__name__}.LikeSES")
    send()

    assert attempt() == "completed"


def test_a_slow_reply_to_data_outlasts_the_timeout(server, monkeypatch):
    timeouts, getreply = {}, smtp.smtplib.SMTP.getreply

    def note_timeout(client):
        reply = getreply(client)
        timeouts[len(server.received)] = client.sock.gettimeout()
        return reply

    monkeypatch.setattr(smtp.smtplib.SMTP, "getreply", note_timeout)
    send()

    assert (attempt(), timeouts) == ("completed", {0: 60, 1: 600})


async def hang_up(connection):
    connection.transport.abort()
    await asyncio.Event().wait()


def test_an_unanswered_message_on_a_reused_connection_is_not_repeated_at_once(server):
    send(ANN)
    run_jobs()
    server.replies["after DATA"] = hang_up
    send(BOB)

    run_jobs(raise_errors=False, max_jobs=1)

    assert recipients(server) == [[ANN], [BOB]]


def test_an_unanswered_message_is_sent_three_times_at_most(server):
    send()
    with server.outage():
        assert [attempt() for _ in range(3)] == ["failed"] * 3
    server.replies["after DATA"] = hang_up

    assert [attempt() for _ in range(3)] == ["failed", "failed", "dead"]
    assert len(server.received) == 3


class OneByOneSMTP(smtp.EmailBackend):
    def send_messages(self, messages):
        for address in messages[0].to:
            self.connection.sendmail(CAT, address, "Hi")


def test_a_backend_that_sends_a_copy_to_each_recipient_resumes_after_a_refusal(server, configure):
    configure(f"{__name__}.OneByOneSMTP")
    server.replies[CAT] = "451 Later"
    send(ANN, BOB, CAT)
    assert attempt() == "failed"
    server.replies.clear()

    assert (attempt(), recipients(server)) == ("completed", [[ANN], [BOB], [CAT]])


def test_a_reconnection_leaves_out_those_who_have_the_message(server, configure):
    configure(f"{__name__}.OneByOneSMTP")
    server.most = 2
    send(ANN)
    run_jobs()
    send(BOB, CAT)

    run_jobs()

    assert recipients(server) == [[ANN], [BOB], [CAT]]


def test_a_refusal_on_a_reused_connection_closes_it_and_fails_the_attempt(server):
    send()
    run_jobs()
    server.replies["DATA"] = "452 Full"
    send()

    run_jobs(raise_errors=False, max_jobs=1)

    assert JobAttempt.objects.get().error_class == "smtplib.SMTPDataError"
    assert (len(server.connections), server.quits) == (1, 1)


def test_a_disconnect_before_the_data_does_not_count_as_a_possible_copy(server):
    async def handle_recipient(connection, session, envelope, address, options):
        await hang_up(connection)

    server.handle_RCPT = handle_recipient
    send()

    run_jobs(raise_errors=False, max_jobs=1)

    assert JobAttempt.objects.get().error_class == "smtplib.SMTPServerDisconnected"


class SlowReply(requests.ReadTimeout):
    pass


def http_error(code):
    return AnymailAPIError(status_code=code, response=requests.Response())


def ses_error(code):
    return AnymailAPIError(response={"Error": {"Code": code}})


@pytest.mark.parametrize(
    ("error", "statuses"),
    [
        (SlowReply(), ["failed", "failed", "dead"]),
        (requests.ConnectTimeout(), ["failed"] * 3),
        (ses_error("MessageRejected"), ["dead"]),
        (ses_error("BadRequestException"), ["dead"]),
        (http_error(400), ["dead"]),
        (http_error(429), ["failed"]),
    ],
)
def test_the_errors_of_an_api(api, error, statuses):
    provider.error = error
    send()

    assert [attempt() for _ in statuses] == statuses


@pytest.mark.parametrize("status", ["failed", "rejected", "invalid"])
def test_a_refusal_in_the_status_is_dead_and_redriven_to_the_rest(api, status):
    provider.statuses = {BOB: status}
    send(ANN, BOB)
    assert attempt() == "dead"
    provider.statuses = {}
    operations.redrive([CompletedJob.objects.get().id])

    assert attempt() == "completed"
    assert [one.to for one in mail.outbox] == [[ANN, BOB], [BOB]]


@pytest.mark.parametrize(("status", "outcome"), [("rejected", "completed"), ("failed", "dead")])
def test_a_site_can_ignore_rejected_recipients_but_not_failures(api, settings, status, outcome):
    settings.ANYMAIL = {"IGNORE_RECIPIENT_STATUS": True}
    provider.statuses = {ANN: status}
    send()

    assert attempt() == outcome


def test_no_redrive_goes_to_a_recipient_of_any_earlier_attempt(api):
    EmailMessage(to=[CAT], cc=["Ann <Ann@example.com>"], bcc=[BOB]).send()

    for refused in ([BOB, CAT], [CAT]):
        provider.statuses = dict.fromkeys(refused, "failed")
        run_jobs(raise_errors=False)
        operations.redrive(CompletedJob.objects.get())
    run_jobs(raise_errors=False)

    assert [one.recipients() for one in mail.outbox[1:]] == [[CAT, BOB], [CAT]]


def test_a_message_waits_half_an_hour_after_its_own_second_timeout(api):
    factories.dead_job(attempt=1)
    JobAttempt.objects.update(error_class="django_pgjobs.mail.delivery.Unanswered")
    provider.error = AnymailAPIError()
    provider.error.__cause__ = requests.ReadTimeout()
    send()

    assert attempt() == "failed"
    assert ActiveJob.objects.get().scheduled_at < factories.server_now() + timedelta(minutes=1)
    assert attempt() == "failed"

    failed_at = JobAttempt.objects.get(claim=2).started_at
    assert ActiveJob.objects.get().scheduled_at >= failed_at + timedelta(minutes=30)


class Counting(BaseEmailBackend):
    def send_messages(self, messages):
        return provider.count


@pytest.mark.parametrize(("count", "status"), [(0, "dead"), (None, "completed")])
def test_only_a_count_of_zero_means_that_nothing_was_sent(configure, count, status):
    configure(f"{__name__}.Counting")
    provider.count = count
    send()
    direct = EmailMessage(to=[ANN])
    direct.bypass_queue = True

    assert direct.send() == 0
    assert attempt() == status


def test_a_deliberate_skip_is_cancelled_without_its_content(api):
    api(pre_send, raising(AnymailCancelSend))
    send()

    assert attempt() == "cancelled"
    assert "content" not in CompletedJob.objects.get().payload
    operations.redrive(CompletedJob.objects.get())
    assert attempt() == "cancelled"


def test_an_unreadable_success_may_have_been_delivered(api, monkeypatch):
    monkeypatch.setattr(Api, "post_to_esp", lambda *args: SimpleNamespace(ok=True))
    send()

    assert attempt() == "failed"
    assert JobAttempt.objects.get().error_class.endswith(".Unanswered")


def test_an_error_while_connecting_is_always_retried(api, monkeypatch):
    monkeypatch.setattr(Api, "open", raising(http_error(400)))
    send()

    assert attempt() == "failed"


def test_a_message_whose_recipients_are_all_blocklisted_is_cancelled(changing):
    provider.before = lambda message: message.to.clear()
    send()

    assert attempt() == "cancelled"


def test_an_attempt_without_its_lease_leaves_the_content_for_the_next(changing):
    def lose_lease(message):
        message.to.clear()
        ActiveJob.objects.update(claims=2, fence_token=factories.next_token())

    provider.before = lose_lease
    send()

    run_jobs(raise_errors=False)

    assert "content" in ActiveJob.objects.get().payload


class Silent(Api):
    def __init__(self, **options):
        super().__init__(**options)
        self.fail_silently = True


def test_a_silenced_error_is_no_skip(api, configure):
    configure(f"{__name__}.Silent")
    provider.error = http_error(503)
    send()

    assert attempt() == "failed"


def test_a_backend_that_reads_a_dropped_attribute_sends_nothing(server, changing):
    provider.before = lambda message: getattr(message, "audience", None)
    message = EmailMessage(to=[ANN])
    message.audience = object()
    message.send()

    assert (attempt(), server.received) == ("dead", [])


def test_the_attributes_of_a_subclass_are_kept(changing):
    class Private(EmailMessage):
        make_private = True

    provider.before = (seen := []).append
    Private(to=[ANN, BOB]).send()

    assert (attempt(), seen[0].make_private) == ("completed", True)


class SendgridBackend(BaseEmailBackend):
    pass


class ShopSendgrid(SendgridBackend):
    pass


def test_sendgrid_objects_raise_in_the_caller(configure):
    configure(f"{__name__}.ShopSendgrid")

    for name in ("personalizations", "mail_settings", "tracking_settings"):
        message = EmailMessage(to=[ANN, BOB])
        setattr(message, name, [object()])
        with pytest.raises(InvalidPayload, match=name):
            message.send()


class Encrypted(EmailMessage):
    def message(self, **options):
        mime = super().message(**options)
        mime.set_payload("ciphertext")
        if self.subject == "Secret":
            mime.replace_header("Subject", "...")
        return mime


def store_as_the_last_release():
    job = ActiveJob.objects.get()
    head, _, mime = zlib.decompress(b64decode(stored_arguments(job)["content"])).partition(b"\n")
    old = json.dumps({name: json.loads(head)[name] for name in ("attributes", "recipients")})
    job.payload["content"] = b64encode(zlib.compress(old.encode() + b"\n" + mime)).decode()
    ActiveJob.objects.update(payload=job.payload)


@pytest.mark.parametrize("is_old", [False, True])
def test_new_headers_keep_what_a_subclass_rendered(server, changing, is_old):
    def change(message):
        message.extra_headers["X-Set"] = "news"
        message.subject, message.to = "[Staging] Grüße", [BOB]

    provider.before = change
    Encrypted("Grüße", "Plain text", to=[ANN]).send()
    if is_old:
        store_as_the_last_release()

    assert (attempt(), recipients(server)) == ("completed", [[BOB]])
    mime = message_from_bytes(server.received[0].content, policy=policy.default)
    assert (mime["X-Set"], mime["To"], mime.get_payload().strip()) == ("news", BOB, "ciphertext")
    assert mime["Subject"] == "[Staging] Grüße"


@pytest.mark.parametrize("field", ["body", "subject"])
def test_other_changes_to_what_a_subclass_rendered_are_refused(server, changing, field):
    provider.before = lambda message: setattr(message, field, getattr(message, field) + "!")
    Encrypted("Secret", "Plain text", to=[ANN]).send()

    assert (attempt(), server.received) == ("dead", [])


@pytest.mark.parametrize("is_old", [False, True])
def test_a_backend_can_add_a_footer(server, changing, is_old):
    provider.before = lambda message: setattr(message, "body", message.body + " Footer")
    send()
    if is_old:
        store_as_the_last_release()

    assert attempt() == "completed"
    assert b"Private Footer" in server.received[0].content


@pytest.mark.parametrize("field", ["cc", "bcc"])
def test_a_backend_can_add_a_copy_and_remove_a_header(server, changing, field):
    def change(message):
        getattr(message, field).append(BOB)
        del message.extra_headers["X-Internal"]

    provider.before = change
    Encrypted("Hi", "Plain text", to=[ANN], headers={"X-Internal": "7"}).send()

    run_jobs()

    assert recipients(server) == [[ANN, BOB]]
    assert b"X-Internal" not in server.received[0].content


def test_an_api_takes_lazy_html_and_numeric_headers(api):
    html = [(gettext_lazy("Yes"), "text/html")]
    message = EmailMultiAlternatives(to=[ANN], alternatives=html, headers={"X-Priority": 1})
    message.attach("a.txt", gettext_lazy("No"), "text/plain")
    message.body = message.reply_to = None
    message.send()

    assert attempt() == "completed"
    params = mail.outbox[0].anymail_test_params
    assert (params["html_body"], params["extra_headers"]["X-Priority"]) == ("Yes", 1)


def test_an_api_takes_each_value_that_django_cannot_render(api):
    for name, value in [
        ("body", None),
        ("extra_headers", {"X-Priority": 1}),
        ("alternatives", [mail.EmailAlternative(gettext_lazy("Yes"), "text/html")]),
    ]:
        message = EmailMultiAlternatives(to=[ANN])
        setattr(message, name, value)

        assert message.send() == 1
        assert getattr(message, name) is value


def test_a_malformed_part_gets_no_bare_line_feed(server):
    class Malformed(EmailMessage):
        def message(self, **options):
            return message_from_bytes(b"Content-Type: multipart/mixed\n\none\ntwo\n")

    Malformed(to=[ANN]).send()

    assert attempt() == "completed"
    assert server.received[0].content.endswith(b"one\r\ntwo\r\n")


def test_an_oversized_message_is_refused_unrendered_unless_it_compresses(settings):
    settings.PGJOBS = {"MAX_STORED_PAYLOAD_BYTES": 100_000}
    message = EmailMessage(to=[ANN], attachments=[("a", Random(0).randbytes(300_000), "a/b")])
    message.message = raising(AssertionError)

    with pytest.raises(PayloadTooLarge) as raised:
        message.send()
    assert raised.value.size > raised.value.limit == 100_000
    assert EmailMessage(to=[ANN], attachments=[("a", bytes(300_000), "a/b")]).send() == 1


@pytest.mark.parametrize(
    ("to", "statuses", "stem"),
    [
        (["ann"], {}, UNKNOWN_ADDRESS),
        ([ANN], {ANN: "invalid"}, UNKNOWN_ADDRESS),
        ([ANN], {ANN: "rejected"}, REFUSED_RECIPIENT),
        ([ANN, BOB], {ANN: "invalid", BOB: "failed"}, REFUSED_MAIL),
    ],
)
def test_an_api_tells_a_bad_address_from_a_failure(api, to, statuses, stem):
    provider.statuses = statuses
    send(*to)

    assert attempt() == "dead"
    assert CompletedJob.objects.get().fingerprint.startswith(stem)
