"""Providers' replies, as Anymail's real backends read them from a server on loopback."""

from __future__ import annotations

import json
import socket
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from django.core.mail import EmailMessage

from django_pgjobs import operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.schema.mail_names import REFUSED_MAIL, UNCONFIRMED_MAIL
from django_pgjobs.testing import advance, run_jobs
from tests.mail.sending import ANN, BOB, attempt, send
from tools.machine import LOOPBACK

SHOP = "shop@example.com"
QUEUED = {"id": "<1@example.com>", "message": "Queued. Thank you."}
AT_LIMIT = {"message": "Domain example.com is not allowed to send: recipient limit exceeded"}
BAD_CC = {"ErrorCode": 300, "Message": f"Error parsing 'Cc': Illegal domain in address '{BOB}'."}
TLS_HANDSHAKE = b"\x16"


def reply(status, body, header="X-Other: 1"):
    text = json.dumps(body)
    headers = f"Content-Type: application/json\r\nContent-Length: {len(text)}\r\n{header}"
    return f"HTTP/1.0 {status} Reply\r\n{headers}\r\n\r\n{text}".encode()


def ses_reply(code, text):
    return reply(400, {"message": text}, f"X-Amzn-ErrorType: {code}")


class Handler(BaseHTTPRequestHandler):
    def handle(self):
        if self.connection.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE:
            # Closing with unread data resets the connection.
            self.rfile.close()
            self.connection.close()
        else:
            super().handle()

    def do_POST(self):
        self.server.requests.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.wfile.write(self.server.reply)


@pytest.fixture
def provider(configure, settings, monkeypatch):
    """Return a function that selects a backend, and sets the bytes that answer each request."""
    monkeypatch.setenv("no_proxy", LOOPBACK)
    server = HTTPServer((LOOPBACK, 0), Handler)
    server.requests = []
    Thread(target=server.serve_forever, args=[0.01], daemon=True).start()

    def provide(name, answer, *, scheme="http", **options):
        url = f"{scheme}://{LOOPBACK}:{server.server_port}/"
        values = {"API_URL": url, "API_KEY": "test", "API_TOKEN": "test", "SERVER_TOKEN": "test"}
        values["CLIENT_PARAMS"] = {
            "endpoint_url": url,
            "region_name": "us-east-1",
            "aws_access_key_id": "test",
            "aws_secret_access_key": "test",
        }
        settings.ANYMAIL = {f"{name.upper()}_{key}": value for key, value in values.items()}
        settings.ANYMAIL |= options
        settings.DEFAULT_FROM_EMAIL = SHOP
        configure(f"anymail.backends.{name}.EmailBackend")
        server.reply = answer
        return server.requests

    yield provide
    server.shutdown()
    server.server_close()


@pytest.mark.parametrize(
    ("name", "answer", "status"),
    [
        ("mailgun", reply(404, {"message": "Domain not found: example.com"}), "failed"),
        ("mailgun", reply(400, {"message": "credits@example is not a valid address"}), "dead"),
        ("mailgun", reply(413, {"message": "Too large"}), "dead"),
        (
            "postmark",
            reply(422, {"ErrorCode": 412, "Message": "While your account is pending approval"}),
            "failed",
        ),
        ("postmark", reply(422, {"ErrorCode": 300, "Message": "Invalid metadata"}), "dead"),
        ("mailersend", reply(422, {"message": "Email quota limit reached. #MS42204"}), "failed"),
        ("amazon_ses", ses_reply("MessageRejected", "Sending paused for this account."), "failed"),
        ("amazon_ses", ses_reply("MessageRejected", "Message contains a virus."), "dead"),
    ],
    ids=["domain", "address", "size", "approval", "metadata", "quota", "paused", "virus"],
)
def test_only_a_reply_about_the_message_is_final(provider, name, answer, status):
    requests = provider(name, answer)
    send()

    assert (attempt(), len(requests)) == (status, 1)


def test_mail_outlasts_a_sending_limit_without_opening_the_breaker(provider):
    provider("mailgun", reply(420, AT_LIMIT))
    for _ in range(6):
        advance("2 min")
        send()
        run_jobs(raise_errors=False)
    assert [job.status for job in ActiveJob.objects.all()] == ["failed"] * 6

    provider("mailgun", reply(200, QUEUED))
    advance("1 hour")
    run_jobs()

    assert [job.status for job in CompletedJob.objects.all()] == ["completed"] * 6


@pytest.mark.parametrize("is_lenient", [False, True])
@pytest.mark.parametrize(
    "answer", [reply(422, BAD_CC), reply(200, [BAD_CC])], ids=["single", "batch"]
)
def test_mail_that_postmark_refuses_for_another_address_is_not_sent(provider, answer, is_lenient):
    requests = provider("postmark", answer, IGNORE_RECIPIENT_STATUS=is_lenient)
    EmailMessage("Hi", "Private", to=[ANN], cc=[BOB]).send()

    assert attempt() == "dead"
    assert CompletedJob.objects.get().fingerprint.startswith(REFUSED_MAIL)
    operations.redrive(CompletedJob.objects.get())
    attempt()
    assert ANN in requests[1]


def test_a_refusal_that_names_no_address_is_no_success(provider):
    provider("postmark", reply(422, {"ErrorCode": 406, "Message": "Inactive recipient"}))
    send()

    assert attempt() == "dead"


def test_a_scheduled_message_is_not_repeated_because_another_address_was_rejected(provider):
    statuses = [
        {"email": ANN, "status": "scheduled", "_id": "1"},
        {"email": BOB, "status": "rejected"},
    ]
    requests = provider("mandrill", reply(200, statuses))
    send(ANN, BOB)

    assert attempt() == "dead"
    operations.redrive(CompletedJob.objects.get())
    attempt()
    assert (ANN in requests[1], BOB in requests[1]) == (False, True)


@pytest.mark.parametrize(
    ("rejected", "is_lenient", "status"),
    [(1, False, "dead"), (1, True, "completed"), (0, False, "completed")],
)
def test_sparkpost_rejects_a_recipient_without_naming_them(provider, rejected, is_lenient, status):
    results = {"id": "1", "total_accepted_recipients": 1, "total_rejected_recipients": rejected}
    provider("sparkpost", reply(200, {"results": results}), IGNORE_RECIPIENT_STATUS=is_lenient)
    send(ANN, BOB)

    assert attempt() == status


@pytest.mark.parametrize(
    ("name", "answer"),
    [
        ("mailgun", b""),
        ("mailgun", reply(200, QUEUED)[:-5]),
        ("mailgun", reply(200, QUEUED, "Content-Encoding: gzip")),
        ("mailgun", reply(504, {})),
        ("amazon_ses", b""),
        ("amazon_ses", reply(504, {})),
        ("amazon_ses", reply(200, {})),
    ],
    ids=["closed", "cut off", "garbled", "gateway", "ses closed", "ses gateway", "ses empty"],
)
def test_a_lost_reply_sends_three_copies_at_most(provider, name, answer):
    requests = provider(name, answer)
    send()

    assert [attempt() for _ in range(3)] == ["failed", "failed", "dead"]
    assert len(requests) == 3
    assert CompletedJob.objects.get().fingerprint.startswith(UNCONFIRMED_MAIL)


@pytest.mark.parametrize("scheme", ["http", "https"], ids=["unavailable", "handshake"])
def test_an_outage_is_no_lost_reply(provider, scheme):
    provider("mailgun", reply(503, {}), scheme=scheme)
    send()

    assert [attempt() for _ in range(3)] == ["failed"] * 3
