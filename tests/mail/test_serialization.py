"""A stored message keeps its values, and shows what a backend changes."""

from __future__ import annotations

import zlib
from base64 import b64decode
from datetime import UTC, date, datetime
from decimal import Decimal
from email.header import Header
from email.headerregistry import Address
from email.message import MIMEPart
from email.mime.base import MIMEBase
from email.mime.text import MIMEText
from random import Random
from types import MappingProxyType, SimpleNamespace
from uuid import UUID

import pytest
from django.core.mail import EmailAlternative, EmailAttachment, EmailMultiAlternatives
from django.utils import timezone

from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge
from django_pgjobs.mail.serialization import StoredMessage, serialize
from django_pgjobs.mail.sizes import check_size

ANN, BOB = "ann@example.com", "bob@example.com"
NOISE = Random(0).randbytes(12_000)


@pytest.fixture
def configure():
    """These tests need neither the SMTP server nor the database."""


class Signed(EmailMultiAlternatives):
    def message(self, **options):
        mime = super().message(**options)
        mime["X-Signature"] = "ours"
        return mime


def build(kind=EmailMultiAlternatives, **attributes):
    message = kind("Hi", "Text", to=[ANN])
    vars(message).update(attributes)
    return message


def text_of(message):
    return serialize(message, message.message().as_bytes())


def store(kind=EmailMultiAlternatives, **attributes):
    return StoredMessage(text_of(build(kind, **attributes)))


def test_plain_data_keeps_its_type():
    values = [None, False, 0, 1.5, "", b"", b"\xff", (), [], {(1, 2): {}}, "\ud800" * 10_001]
    values += [Decimal("1.50"), UUID(int=7), date(2027, 1, 4), datetime(2027, 1, 4, tzinfo=UTC)]

    assert repr(store(metadata=values).metadata) == repr(values)


class Price(Decimal):
    pass


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        ([{1}, frozenset({2})], [[1], [2]]),
        ([bytearray(b"a"), memoryview(b"b")], [b"a", b"b"]),
        ([Header("Grüße"), Address("Ann", addr_spec=ANN)], ["Grüße", f"Ann <{ANN}>"]),
        (MappingProxyType({"total": Price(2)}), {"total": Decimal(2)}),
    ],
)
def test_similar_types_become_plain_data(value, plain):
    assert store(metadata=value).metadata == plain


def test_parts_keep_the_interface_that_backends_expect():
    stored = store(
        alternatives=[EmailAlternative("<p>", "text/html")],
        attachments=[EmailAttachment("a.txt", "A", "text/plain")],
        parts=[MIMEText("A"), MIMEPart()],
    )

    assert stored.alternatives[0].mimetype == "text/html"
    assert stored.attachments[0].filename == "a.txt"
    assert [isinstance(part, MIMEBase) for part in stored.parts] == [True, False]


@pytest.mark.parametrize(
    "content",
    [NOISE, NOISE.hex("\n", 30)],
    ids=["binary", "text"],
)
def test_an_attachment_is_stored_once(content):
    message = build()
    message.attach("a", content, "text/plain" if isinstance(content, str) else "image/png")

    text = text_of(message)

    assert StoredMessage(text).attachments[0].content == content
    assert len(zlib.decompress(b64decode(text))) < 1.5 * len(content)


def test_a_part_keeps_headers_that_were_rendered_differently():
    part = b"X-Part: 1\n\nText"

    assert store(part=part).part == part


def test_a_naive_send_time_is_in_the_senders_time_zone():
    naive = datetime(2027, 1, 4, 10)

    with timezone.override("Asia/Tokyo"):
        stored = store(send_at=naive, ordered_at=naive)

    assert (stored.send_at, stored.ordered_at) == (datetime(2027, 1, 4, 1, tzinfo=UTC), naive)
    assert store(send_at=1_800_000_000).send_at == 1_800_000_000


def test_only_the_properties_that_a_provider_needs_are_evaluated():
    names = ["envelope_sender", "esp_extra", "metadata", "send_at", "tags", "template_id"]
    names += ["merge_data", "merge_global_data", "merge_headers", "merge_metadata"]
    names += ["track_clicks", "track_opens"]
    properties = dict.fromkeys(names, property(lambda self: 7))
    properties["invoice"] = property(lambda self: pytest.fail("It was evaluated."))

    stored = store(type("Computed", (EmailMultiAlternatives,), properties))

    assert [getattr(stored, name) for name in names] == [7] * len(names)


def test_the_encoding_of_a_subclass_is_kept():
    class Latin(EmailMultiAlternatives):
        encoding = "iso-8859-1"

    assert store(Latin).encoding == "iso-8859-1"


@pytest.mark.parametrize("name", ["_token", "anymail_status", "pgjobs_options"])
def test_the_senders_own_state_is_not_stored(name):
    assert not hasattr(store(**{name: "private"}), name)


def test_circular_data_is_dropped_unless_a_provider_needs_it():
    circle = []
    circle.append(circle)

    assert "context" not in vars(store(context=circle))
    with pytest.raises(InvalidPayload) as raised:
        store(metadata=circle)
    assert raised.value.argument == "metadata"


def test_a_required_attribute_is_an_error_until_the_provider_has_answered(settings):
    settings.PGJOBS = {"EMAIL_REQUIRED_ATTRIBUTES": ["user", "request"]}
    stored = store(user=object(), request=object())

    stored.anymail_status = SimpleNamespace(status=None)
    for name in ("user", "request"):
        with pytest.raises(InvalidPayload, match=name):
            getattr(stored, name)

    stored.anymail_status.status = {"sent"}
    assert not hasattr(stored, "user")


@pytest.mark.parametrize(
    ("field", "value", "header"),
    [
        ("from_email", BOB, "From"),
        ("cc", [BOB], "Cc"),
        ("reply_to", [BOB], "Reply-To"),
        ("extra_headers", {"X-Owner": BOB}, "X-Owner"),
    ],
)
def test_a_changed_header_replaces_the_one_that_a_subclass_rendered(field, value, header):
    stored = store(Signed, extra_headers={"X-Owner": ANN})

    setattr(stored, field, value)

    mime = stored.message()
    assert (mime.get_all(header), mime["X-Signature"]) == ([BOB], "ours")


def test_a_hidden_subject_stays_hidden_when_another_header_changes():
    message = build()
    message.message = build(Signed, subject="...").message
    stored = StoredMessage(text_of(message))

    stored.to = [BOB]

    assert [stored.message()[name] for name in ("To", "Subject")] == [BOB, "..."]


@pytest.mark.parametrize(
    "change",
    [
        lambda message: message.attach("a.html", "<p>", "text/html"),
        lambda message: message.attach_alternative("<p>", "text/html"),
        lambda message: setattr(message, "content_subtype", "html"),
    ],
    ids=["attachment", "alternative", "subtype"],
)
def test_changed_content_is_rendered_again_unless_a_subclass_rendered_it(change):
    plain, signed = store(), store(Signed)

    change(plain)
    change(signed)

    assert b"text/html" in plain.message().as_bytes()
    with pytest.raises(InvalidPayload):
        signed.message()


def test_all_parts_count_toward_the_size():
    body, html, first, second = (Random(seed).randbytes(100_000) for seed in range(4))
    attachments = [("a", first, "a/b"), ["b", second, "a/b"]]
    message = build(body=body, alternatives=[(html, "text/html")], attachments=attachments)

    check_size(message, 400_000)
    with pytest.raises(PayloadTooLarge):
        check_size(message, 310_000)
