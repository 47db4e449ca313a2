"""A mail server's outage opens a breaker, but throttling doesn't."""

from __future__ import annotations

from io import BytesIO
from smtplib import SMTPAuthenticationError, SMTPConnectError

import pytest
import requests
from anymail.backends.test import EmailBackend as FakeApi
from anymail.exceptions import AnymailAPIError, AnymailRequestsAPIError

from django_pgjobs.mail.replies import is_throttled_or_refused
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs
from tests.mail.sending import ANN, BOB, recipients, send


def send_slowly(count):
    for _ in range(count):
        advance("2 min")
        send(ANN)
        run_jobs(raise_errors=False)


def is_next_mail_blocked():
    send(ANN)
    run_jobs(raise_errors=False)
    return ActiveJob.objects.latest("id").status == "blocked"


def test_mail_waits_out_an_outage(server):
    with server.outage():
        send_slowly(5)
        assert is_next_mail_blocked()

    advance("10 min")
    run_jobs()

    assert len(server.received) == 6


@pytest.mark.parametrize(
    "replies",
    [
        {ANN: "452 Mailbox full"},
        {"DATA": "451 Greylisted"},
        {"MAIL": "450 Sender domain not found"},
        {"MAIL": "421 Too many messages"},
        {"before RCPT": lambda client: client.transport.abort()},
    ],
)
def test_refused_messages_hold_up_no_other_mail(server, replies):
    server.replies = replies
    send_slowly(6)

    server.replies = {}
    send(BOB)
    run_jobs()

    assert [BOB] in recipients(server)


class FailingApi(FakeApi):
    status = None

    def post_to_esp(self, payload, message):
        raise http(self.status)


def http(status, text="No"):
    response = requests.Response()
    response.status_code = status
    response.raw = BytesIO(text.encode())
    return AnymailRequestsAPIError(response=response)


def ses(code, status):
    response = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}
    # Anymail passes on the response of boto3's error, which django-ses raises as it is.
    return AnymailAPIError(response=response)


@pytest.mark.parametrize(
    ("kind", "arguments", "is_outage"),
    [
        (SMTPConnectError, (421, b"Too many connections"), False),
        (SMTPAuthenticationError, (421, b"Too many logins"), False),
        (SMTPConnectError, (554, b"No service"), True),
        (SMTPAuthenticationError, (535, b"Wrong password"), True),
        (http, (429,), False),
        (http, (403, "The domain is not verified"), False),
        (http, (403, '{"name": "invalid_api_key"}'), True),
        (http, (403, "API key is invalid"), True),
        (http, (401,), True),
        (http, (503,), True),
        (ses, ("Throttling", 400), False),
        (ses, ("ThrottlingException", 400), False),
        (ses, ("AccessDenied", 403), False),
        (ses, ("InvalidClientTokenId", 403), True),
        (ses, ("TooManyRequestsException", 429), False),
        (ses, ("LimitExceededException", 400), False),
        (ses, ("AccessDeniedException", 403), False),
        (ses, ("MailFromDomainNotVerifiedException", 400), False),
        (ses, ("UnrecognizedClientException", 403), True),
        (ses, ("ServiceUnavailable", 503), True),
    ],
)
def test_throttling_and_a_refused_sender_are_no_outage(kind, arguments, is_outage):
    assert is_throttled_or_refused(kind(*arguments)) != is_outage


@pytest.mark.parametrize(("status", "is_outage"), [(429, False), (403, False), (503, True)])
def test_only_an_outage_of_an_api_holds_up_other_mail(configure, monkeypatch, status, is_outage):
    configure(f"{__name__}.FailingApi")
    monkeypatch.setattr(FailingApi, "status", status)

    send_slowly(5)

    assert is_next_mail_blocked() == is_outage
    assert ActiveJob.objects.count() == 6
