"""A queued message equals one that is sent directly."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime
from decimal import Decimal
from email.message import MIMEPart
from email.mime.image import MIMEImage
from random import Random

import django
import pytest
from django.core import mail
from django.core.mail import EmailMessage, EmailMultiAlternatives
from django.core.mail.backends import smtp
from django.db import transaction
from django.utils import timezone, translation
from django.utils.translation import gettext_lazy

from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge
from django_pgjobs.mail import EmailBackend, MessageRejected, send_email
from django_pgjobs.testing import enqueued, run_jobs

pytestmark = pytest.mark.filterwarnings("ignore:MIMEBase attachments are deprecated")

IMAGE = Random(0).randbytes(100_000)
FIXED = {"Date": "Mon, 04 Jan 2027 09:00:00 +0000", "Message-ID": "<1@example.com>"}


@pytest.fixture
def tables(db):
    """Roll back after each test, which is faster. None of them needs a commit."""


def plain(kind=EmailMultiAlternatives, **options):
    fields = {"subject": "Hi", "body": "Text\n.\nFrom me", "to": ["ann@example.com"]}
    return kind(**fields | {"headers": dict(FIXED)} | options)


def html():
    return plain(alternatives=[("<p>Grüße</p>" * 2000, "text/html")])


def non_ascii():
    return plain(
        subject="Grüße aus Köln, 東京 " * 9,
        body="Grüße 🎉 \x00 \x0c \u2028",
        to=['"Müller, Zoë" <zoe@köln.example>'],
        cc=["cc@example.com"],
        bcc=["hidden@example.com"],
        reply_to=["help@example.com"],
        attachments=[("Übersicht " * 9 + ".csv", "ä,b\r\n1,2\r\n", "text/csv")],
    )


def latin1():
    message = plain(subject="Grüße", body="<p>Grüße</p>")
    message.encoding, message.content_subtype = "iso-8859-1", "html"
    return message


def lazy():
    return plain(subject=gettext_lazy("Password"), body=gettext_lazy("Yes"))


def legacy_image():
    message, image = html(), MIMEImage(IMAGE, "png")
    image["Content-ID"] = "<logo>"
    message.attach(image)
    if django.VERSION < (6, 0):
        message.mixed_subtype = "related"
    return message


def modern_image():
    if django.VERSION < (6, 0):
        pytest.skip("MIMEPart attachments need Django 6.0")
    message, image = html(), MIMEPart()
    image.set_content(IMAGE, "image", "png", disposition="inline", cid="<logo>")
    message.attach(image)
    return message


def forwarded():
    return plain(attachments=[("old.eml", plain(subject="Grüße"), "message/rfc822")])


def large():
    return plain(attachments=[("big.pdf", Random(0).randbytes(10 * 2**20), "application/pdf")])


def subclass():
    class Signed(EmailMessage):
        def message(self, **options):
            self.signer = object()
            mime = super().message(**options)
            mime["X-Signature"] = "signed " * 30 + "by us"
            return mime

        def recipients(self):
            return [*super().recipients(), "archive@example.com"]

    return plain(Signed)


def send_both_ways(build):
    with translation.override("de"), timezone.override("Asia/Tokyo"):
        direct = build()
        direct.bypass_queue = True
        assert direct.send() == build().send() == 1
    assert len(run_jobs()) == 1


KINDS = [plain, html, non_ascii, latin1, lazy, legacy_image, modern_image, forwarded, subclass]


@pytest.mark.parametrize("build", [*KINDS, pytest.param(large, marks=pytest.mark.exhaustive)])
def test_the_server_receives_the_same_bytes(server, build):
    send_both_ways(build)

    direct, queued = (
        [one.mail_from, one.rcpt_tos, *re.sub(rb"={15}\d+==", b"", one.content).split(b"\n")]
        for one in server.received
    )
    assert queued == direct


@pytest.mark.parametrize("build", [legacy_image, modern_image])
def test_an_image_is_stored_once(build):
    build().send()

    assert len(enqueued(send_email)[0]["content"]) < 1.5 * len(IMAGE)


@pytest.fixture
def anymail(configure):
    pytest.importorskip("anymail")
    configure("anymail.backends.test.EmailBackend")


def with_attributes():
    message = plain(
        pytest.importorskip("anymail.message").AnymailMessage,
        tags=[gettext_lazy("Yes")],
        metadata={"order": 7, 1: None},
        merge_data={"ann@example.com": {"total": Decimal("1.50"), "due": date(2027, 1, 4)}},
        esp_extra={"$o": ["dict", (1, 2)]},
        send_at=date(2027, 1, 4),
        track_opens=False,
        template_id=12,
    )
    message.from_email = None
    return message


@pytest.mark.parametrize("build", [*KINDS, with_attributes])
def test_anymail_gets_the_same_parameters(anymail, build):
    send_both_ways(build)

    direct, queued = (one.anymail_test_params for one in mail.outbox)
    for params in (direct, queued):
        for name in params.keys() & {"from", "to", "cc", "bcc", "reply_to"}:
            params[name] = repr(params[name])
        params["attachments"] = [
            (one.name, one.content, one.mimetype, one.cid) for one in params.get("attachments", ())
        ]
    assert queued == direct


def test_an_aware_send_time_is_kept(anymail):
    message = plain()
    message.send_at = datetime(2027, 1, 4, 9, tzinfo=UTC)

    message.send()
    run_jobs()

    assert mail.outbox[0].anymail_test_params["send_at"] == message.send_at


def test_what_anymail_rejects_is_not_retried(anymail):
    plain(bcc=["nobody"]).send()

    with pytest.raises(MessageRejected, match="nobody"):
        run_jobs()


class RedirectingSMTP(smtp.EmailBackend):
    def send_messages(self, messages):
        messages[0].to[:] = ["staging@example.com"]
        return super().send_messages(messages)


def test_the_real_backend_can_change_a_message(server, configure):
    configure(f"{__name__}.RedirectingSMTP")
    plain(headers={}).send()
    (job,) = enqueued(send_email)
    run_jobs()

    (envelope,) = server.received
    assert envelope.rcpt_tos == ["staging@example.com"]
    assert b"To: staging@" in envelope.content
    assert job["message_id"].encode() in envelope.content


@pytest.mark.parametrize(
    ("name", "value", "error"),
    [
        ("subject", "a\nBcc: eve@example.com", ValueError),
        ("bcc", ["a@example.com\nb@example.com"], ValueError),
        ("from_email", "a@example.com, b@example.com", ValueError),
        ("metadata", {"user": object()}, InvalidPayload),
        ("attachments", [("a.png", IMAGE, "image/png")], PayloadTooLarge),
    ],
)
def test_a_bad_message_raises_in_the_caller(settings, name, value, error):
    settings.PGJOBS = {"MAX_STORED_PAYLOAD_BYTES": 100_000}
    message = plain()
    setattr(message, name, value)

    with transaction.atomic():
        with pytest.raises(error):
            EmailBackend().send_messages([plain(), message])
        assert enqueued(send_email) == []
