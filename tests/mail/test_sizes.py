"""An email with too much content or too many recipients is refused before it is rendered."""

from __future__ import annotations

from email.mime.application import MIMEApplication

import pytest
from django.core.mail import EmailMessage, EmailMultiAlternatives
from django.utils.functional import lazystr

from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge
from django_pgjobs.mail import sizes
from django_pgjobs.models import ActiveJob
from tests.mail.sending import ANN


def test_recipients_are_limited_across_all_fields():
    message = EmailMessage(to=[ANN], bcc=[ANN] * sizes.MAX_RECIPIENTS)
    message.message = pytest.fail

    with pytest.raises(InvalidPayload, match="10,001"):
        message.send()

    assert not ActiveJob.objects.exists()
    message.to = []
    sizes.check_limits(message, 0)


def test_content_that_compresses_well_is_limited_unless_the_setting_is_higher():
    message = EmailMessage(to=[ANN], attachments=[("a", bytes(sizes.MAX_CONTENT_BYTES), "a/b")])
    message.message = pytest.fail
    sizes.check_limits(message, 0)
    message.body = "x"

    with pytest.raises(PayloadTooLarge) as raised:
        message.send()

    assert (raised.value.size, raised.value.limit) == (50 * 2**20 + 1, 50 * 2**20)
    sizes.check_limits(message, raised.value.size)


@pytest.mark.parametrize("kind", [bytearray, memoryview, lambda data: lazystr(data.decode())])
def test_an_attachment_of_any_type_counts(monkeypatch, kind):
    monkeypatch.setattr(sizes, "MAX_CONTENT_BYTES", 9)
    message = EmailMessage(to=[ANN])
    message.attachments = [("a", kind(bytes(10)), "a/b")]

    with pytest.raises(PayloadTooLarge):
        sizes.check_limits(message, 0)


def test_every_kind_of_content_counts_in_bytes(monkeypatch):
    monkeypatch.setattr(sizes, "MAX_CONTENT_BYTES", 0)
    message = EmailMultiAlternatives(body="é", alternatives=[("x" * 10, "text/html")])
    message.attachments = [
        MIMEApplication(bytes(100)),
        ("a.eml", EmailMessage(body="x" * 1000), "message/rfc822"),
    ]

    with pytest.raises(PayloadTooLarge) as raised:
        sizes.check_limits(message, 0)

    assert raised.value.size == 1112
