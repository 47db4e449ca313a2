"""Webhooks: signed requests, and how their responses are handled."""

from __future__ import annotations

import base64
import re
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
from standardwebhooks import Webhook

from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.outbox import publish
from django_pgjobs.testing import run_jobs

pytestmark = pytest.mark.django_db

OLD, NEW = (f"whsec_{base64.b64encode(bytes([n]) * 32).decode()}" for n in (1, 2))


class Receiver(ThreadingHTTPServer):
    """Answers each request with the status that its path names, and keeps it."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests = []

    def url(self, path):
        return f"http://127.0.0.1:{self.server_port}/{path}"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.requests.append((dict(self.headers), body))
        self.send_response(int(self.path.strip("/")))
        self.send_header("Retry-After", "120")
        self.send_header("Location", self.server.url(200))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *args):
        """Don't log requests."""


@pytest.fixture
def receiver():
    with Receiver() as receiver:
        thread = Thread(target=receiver.serve_forever)
        thread.start()
        yield receiver
        receiver.shutdown()
        thread.join()


@pytest.fixture
def send(settings, receiver):
    """Return a function that sends an event, which is answered with a status."""

    def send(status, **options):
        backend = "django_pgjobs.outbox.webhooks.Webhooks"
        options = {"BACKEND": backend, "ALLOW_PRIVATE": True, "MAX_ATTEMPTS": 2, **options}
        settings.PGJOBS = {"OUTBOX": {"customers": options}}
        job = publish("orders.placed", {"id": 7}, to="customers", address=receiver.url(status))
        run_jobs(raise_errors=False)
        return job

    return send


@pytest.mark.parametrize("secret", [OLD, NEW])
def test_receivers_with_either_secret_can_verify_them(send, receiver, secret):
    job = send(204, SECRET=[NEW, OLD])

    ((headers, body),) = receiver.requests
    event = Webhook(secret).verify(body, headers)
    assert (event["id"], event["data"]) == (str(job.id), {"id": 7})
    assert job.status == "completed"


def test_retry_after_is_honored(send):
    job = send(429)

    row = ActiveJob.objects.get(pk=job.id)
    ended_at = JobAttempt.objects.get(job_id=job.id).finished_at
    assert 119 < (row.scheduled_at - ended_at).total_seconds() < 121


def test_a_410_response_cancels_the_event(send):
    job = send(410)

    assert CompletedJob.objects.get(pk=job.id).status == "cancelled"


@pytest.mark.parametrize("status", [302, 400, 500])
def test_anything_else_is_an_error(send, receiver, status):
    job = send(status)

    assert f" {status} " in JobAttempt.objects.get(job_id=job.id).error_message
    assert len(receiver.requests) == 1


def test_private_addresses_are_not_reached(send, receiver):
    job = send(200, ALLOW_PRIVATE=False)

    message = JobAttempt.objects.get(job_id=job.id).error_message
    assert re.match(r"127\.0\.0\.1 .*ALLOW_PRIVATE", message)
    assert receiver.requests == []
