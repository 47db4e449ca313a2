"""Webhooks: signed requests, and how their responses are handled."""

from __future__ import annotations

import base64
import re
import socket
import ssl
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from ipaddress import ip_address
from threading import Thread

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from standardwebhooks import Webhook

from django_pgjobs.definitions.privacy.removal import REMOVED
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.outbox import deadlines, publish
from django_pgjobs.outbox.http_requests import URLLIB3_HOOKS
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.outbox.webhooks import Webhooks
from django_pgjobs.testing import run_jobs
from tests.fixtures.workers import PATIENCE, wait_until
from tests.outbox.webhooks import (
    configure,
    deliver,
    receiver,
    start_receiver,
)

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db

OLD, NEW = (f"whsec_{base64.b64encode(bytes([n]) * 32).decode()}" for n in (1, 2))


@pytest.fixture
def tls(tmp_path, monkeypatch):
    """Return a server's TLS context, with a certificate that clients trust."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    name = x509.Name.from_rfc4514_string("CN=receiver")
    certificate = (
        x509.CertificateBuilder(
            name, name, key.public_key(), 1, now - timedelta(days=1), now + timedelta(days=1)
        )
        .add_extension(
            x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), critical=False
        )
        .sign(key, hashes.SHA256())
    )
    path, pem = tmp_path / "receiver.pem", serialization.Encoding.PEM
    path.write_bytes(
        certificate.public_bytes(pem)
        + key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    monkeypatch.setenv("SSL_CERT_FILE", str(path))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(path)
    return context


@pytest.fixture
def send(configure, receiver):
    """Return a function that sends an event, which is answered with a status."""

    def send(status, **options):
        configure(**options)
        (job,) = deliver(receiver.url(status))
        return job

    return send


def first_attempt(job):
    return JobAttempt.objects.filter(job_id=job.id).earliest("finished_at")


@pytest.mark.parametrize("secret", [OLD, NEW])
def test_receivers_with_either_secret_can_verify_them(send, receiver, secret):
    job = send(204, SECRET=[NEW, OLD])

    ((headers, body),) = receiver.requests
    event = Webhook(secret).verify(body, headers)
    assert (event["id"], event["data"]) == (str(job.id), {"id": 7})
    assert headers["webhook-id"] != event["id"]
    assert job.status == "completed"


def test_a_space_before_the_url_is_ignored(configure, receiver):
    configure()

    (job,) = deliver(f" {receiver.url(204)}")

    assert job.status == "completed"


@pytest.mark.parametrize(
    ("header", "seconds"),
    [("120", 120), (format_datetime(datetime(2999, 1, 1, tzinfo=UTC), usegmt=True), 3600)],
)
def test_retry_after_is_honored(send, receiver, header, seconds):
    receiver.retry_after = header

    job = send(429)

    delay = ActiveJob.objects.get(pk=job.id).scheduled_at - first_attempt(job).finished_at
    assert delay.total_seconds() == pytest.approx(seconds, abs=1)


@pytest.mark.parametrize("header", ["0", "soon", "9" * 5000], ids=["zero", "text", "huge"])
def test_a_useless_retry_after_gets_the_usual_backoff(send, receiver, header):
    receiver.retry_after = header

    job = send(503)

    assert first_attempt(job).error_class.endswith("EventRefused")


def test_each_status_code_is_another_error(send):
    assert first_attempt(send(400)).fingerprint != first_attempt(send(401)).fingerprint


class Unsubscribing(Webhooks):
    def on_gone(self, event):
        self.gone = event.address
        if self.source == "broken":
            raise LookupError


@pytest.mark.parametrize(("source", "status"), [("shop", "cancelled"), ("broken", "dead")])
def test_a_subclass_is_told_of_a_410_response(send, receiver, source, status):
    job = send(410, BACKEND=f"{__name__}.Unsubscribing", SOURCE=source, MAX_ATTEMPTS=1)

    assert (get_target("customers").gone, job.status) == (receiver.url(410), status)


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


def test_private_addresses_are_not_reached_if_urllib3_skips_our_hook(send, receiver, monkeypatch):
    def connect(self):
        self.sock = socket.create_connection(receiver.server_address)

    # A change that the probe at startup has missed.
    assert URLLIB3_HOOKS.holds
    monkeypatch.setattr("urllib3.connection.HTTPConnection.connect", connect)

    job = send(200, ALLOW_PRIVATE=False)

    assert receiver.requests == []
    assert first_attempt(job).error_class.endswith("EventRefused")


def test_credentials_in_the_url_are_sent(configure, receiver):
    configure()

    deliver(receiver.url(200).replace("//", "//shop:p%40ss%C3%A4@"))

    kept = CompletedJob.objects.get().payload["address"]
    assert kept == receiver.url(200).replace("//", f"//shop:{REMOVED}@")
    ((headers, _),) = receiver.requests
    assert headers["authorization"] == f"Basic {base64.b64encode('shop:p@ssä'.encode()).decode()}"


def test_a_body_that_never_ends_is_not_waited_for(send, receiver):
    job = send("body", TIMEOUT=100)

    assert job.status == "completed"
    assert receiver.has_lost_client.wait(PATIENCE)


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["http", pytest.param("https", marks=pytest.mark.slow)])
def test_headers_that_never_end_time_out(configure, start_receiver, request, scheme):
    receiver = start_receiver(request.getfixturevalue("tls") if scheme == "https" else None)
    configure(TIMEOUT=1 if scheme == "http" else 3, MAX_ATTEMPTS=1)

    (job,) = deliver(receiver.url("headers"))

    assert first_attempt(job).error_class.endswith("TimeoutError")
    assert receiver.has_lost_client.wait(PATIENCE)


@pytest.mark.slow
def test_tls_connections_are_reused(configure, start_receiver, tls):
    receiver = start_receiver(tls)
    configure()

    jobs = [job for _ in range(5) for job in deliver(receiver.url(200))]

    assert {job.status for job in jobs} == {"completed"}
    assert len(receiver.clients) < len(jobs)


def test_private_addresses_are_not_reached_with_tls(configure, start_receiver, tls):
    receiver = start_receiver(tls)
    configure(ALLOW_PRIVATE=False)

    (job,) = deliver(receiver.url(200))

    assert first_attempt(job).error_class.endswith("EventRefused")


def test_a_slow_server_does_not_delay_the_others(configure, start_receiver):
    slow, healthy = start_receiver(), start_receiver()
    configure(TIMEOUT=100)
    seen = []

    def open_later():
        wait_until(lambda: healthy.requests, "the healthy server has its event")
        seen.append(len(slow.requests))
        slow.is_open.set()

    thread = Thread(target=open_later)
    thread.start()
    jobs = deliver(*[slow.url("held")] * 45, healthy.url(200))
    thread.join()

    assert seen[0] <= 20
    assert {job.status for job in jobs} == {"completed"}


class Crashing(Webhooks):
    def send(self, events):
        super().send(events)
        raise SystemExit


def test_an_accepted_event_stays_accepted_if_its_chunk_is_interrupted(configure, receiver):
    configure(BACKEND=f"{__name__}.Crashing", MAX_ATTEMPTS=1)

    jobs = deliver(receiver.url(200), receiver.url(500))

    assert [job.status for job in jobs] == ["completed", "dead"]


def test_an_event_is_retried_if_its_backend_exits(configure, receiver):
    configure(BACKEND=f"{__name__}.Crashing")

    assert [job.status for job in deliver(receiver.url(500))] == ["failed"]


def test_events_that_a_chunk_has_no_time_for_keep_their_attempt(configure, receiver, monkeypatch):
    configure(TIMEOUT=100, MAX_ATTEMPTS=1)
    monkeypatch.setattr(deadlines, "_CHUNK_SECONDS", 99)
    job = publish("orders.placed", 1, to="customers", address=receiver.url(200))

    run_jobs(raise_errors=False)

    assert (job.status, receiver.requests) == ("retryable", [])
