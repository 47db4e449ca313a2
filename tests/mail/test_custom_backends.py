"""A site's backend delivers what it can reproduce, and fails for other recipients or content."""

from __future__ import annotations

from email import message_from_bytes, policy

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.mail import EmailMultiAlternatives
from django.core.mail.backends.smtp import EmailBackend

from django_pgjobs.models import CompletedJob
from tests.mail.sending import ANN, BOB, attempt, recipients

UNSUBSCRIBE = f"<mailto:{BOB}>"


class HookedSMTP(EmailBackend):
    hook = None

    def send_messages(self, messages):
        if HookedSMTP.hook(messages[0]) == "skip":
            return 0
        return super().send_messages(messages)


@pytest.fixture
def deliver(configure, monkeypatch):
    def deliver(hook, kind=EmailMultiAlternatives, **attributes):
        monkeypatch.setattr(HookedSMTP, "hook", hook)
        message = kind("Grüße " * 20 + "!", "Grüße\nAnn", to=[ANN])
        vars(message).update(attributes)
        message.send()
        return attempt()

    configure(f"{__name__}.HookedSMTP")
    return deliver


def look_for_user(message):
    return getattr(message, "user", None)


def test_a_backend_that_only_looks_for_an_attribute_delivers(deliver, server):
    assert deliver(look_for_user, user=object()) == "completed"
    assert recipients(server) == [[ANN]]


def test_a_missed_attribute_is_logged_once(deliver, caplog):
    deliver(lambda message: look_for_user(message) or look_for_user(message), user=object())

    assert caplog.text.count("'user'") == 1


@pytest.mark.parametrize("name", ["personalizations", "extra_recipients", "PGP_key", "encrypt_to"])
def test_mail_is_not_sent_without_its_recipients_or_keys(deliver, server, name):
    status = deliver(lambda message: getattr(message, name, None), **{name: object()})

    assert (status, server.received) == ("dead", [])


@pytest.mark.parametrize(("name", "status"), [("user", "dead"), ("certificate", "completed")])
def test_a_site_declares_which_attributes_are_required(deliver, settings, name, status):
    settings.PGJOBS = settings.PGJOBS | {"EMAIL_REQUIRED_ATTRIBUTES": ["user"]}

    assert deliver(lambda message: getattr(message, name, None), **{name: object()}) == status


def protect(message):
    if user := look_for_user(message):
        message.body = user.encrypt(message.body)


def test_a_backend_that_encrypts_for_a_user_sends_no_plaintext(deliver, server):
    assert (deliver(protect, user=object()), server.received) == ("dead", [])


def test_a_backend_that_encrypts_delivers_mail_without_a_user(deliver):
    assert deliver(protect, request=object()) == "completed"


def test_a_declaration_also_applies_to_a_backend_that_encrypts(deliver, settings):
    settings.PGJOBS = settings.PGJOBS | {"EMAIL_REQUIRED_ATTRIBUTES": ["*_key"]}

    assert deliver(protect, user=object()) == "completed"


def test_required_attributes_are_a_list_of_strings(deliver, settings):
    settings.PGJOBS = {"EMAIL_REQUIRED_ATTRIBUTES": [7]}

    with pytest.raises(ImproperlyConfigured, match="EMAIL_REQUIRED_ATTRIBUTES"):
        deliver(look_for_user)


@pytest.mark.parametrize(
    "fallback",
    [
        lambda message: message.user,
        lambda message: setattr(message, "to", [BOB]),
        lambda message: message.to.clear() or "skip",
    ],
    ids=["needs it", "redirects", "skips"],
)
def test_a_backend_that_depends_on_an_attribute_leaves_a_dead_job(deliver, server, fallback):
    status = deliver(lambda message: look_for_user(message) or fallback(message), user=object())

    assert (status, server.received) == ("dead", [])
    assert "content" in CompletedJob.objects.get().payload


def test_a_backend_can_redirect_mail_before_it_looks(deliver, server):
    def redirect(message):
        message.to = [BOB]
        look_for_user(message)

    assert (deliver(redirect, user=object()), recipients(server)) == ("completed", [[BOB]])


class Listed(EmailMultiAlternatives):
    def message(self, **options):
        mime = super().message(**options)
        mime["List-Unsubscribe"] = UNSUBSCRIBE
        return mime


class Encrypted(Listed):
    def message(self, **options):
        mime = super().message(**options)
        list(mime.walk())[-1].set_payload("Y2lwaGVy")
        return mime


def add_footer(message):
    message.body += " Footer"
    message.reply_to = [BOB]


PARTS = [{}, {"attachments": [("ü.png", b"\xff\n", "image/png")]}]


@pytest.mark.parametrize("parts", PARTS)
def test_a_footer_keeps_the_header_of_a_subclass(deliver, server, parts):
    assert deliver(add_footer, Listed, **parts) == "completed"

    mime = message_from_bytes(server.received[0].content, policy=policy.default)
    assert "Ann Footer" in mime.get_body().get_content()
    assert (mime["List-Unsubscribe"], mime["Reply-To"]) == (UNSUBSCRIBE, BOB)
    assert mime["Subject"].count("Grüße") == 20
    assert mime.get_all("Message-ID") == [CompletedJob.objects.get().payload["message_id"]]


@pytest.mark.parametrize("parts", PARTS)
def test_a_footer_never_undoes_encryption(deliver, server, parts):
    assert (deliver(add_footer, Encrypted, **parts), server.received) == ("dead", [])
