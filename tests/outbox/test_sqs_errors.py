"""Errors that moto can't cause, as Amazon's model of SQS defines them, read by boto3 and kombu."""

from __future__ import annotations

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from django_pgjobs.models import Breaker, JobAttempt
from django_pgjobs.outbox import publish
from django_pgjobs.testing import run_jobs
from tools.machine import LOOPBACK

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


class RefusingQueue(BaseHTTPRequestHandler):
    """An empty queue that answers each message with its server's ``error``."""

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["X-Amz-Target"] == "AmazonSQS.SendMessage":
            name, query_code = self.server.error
            self.send_response(400)
            self.send_header("x-amzn-query-error", f"{query_code};Sender")
            answer = {"__type": f"com.amazonaws.sqs#{name}", "message": "Refused."}
        else:
            self.send_response(200)
            answer = {"Attributes": {"ApproximateNumberOfMessages": "0"}}
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())


@pytest.fixture
def sqs(settings):
    pytest.importorskip("boto3")
    with ThreadingHTTPServer((LOOPBACK, 0), RefusingQueue) as server:
        Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        address = f"{LOOPBACK}:{server.server_port}"
        queue = {"url": f"http://{address}/123456789012/orders"}
        target = {
            "BACKEND": "django_pgjobs.outbox.message_queues.MessageQueue",
            "URL": f"sqs://any:any@{address}",
            "ADDRESS": "orders",
            "TRANSPORT_OPTIONS": {
                "region": "us-east-1",
                "is_secure": False,
                "predefined_queues": {"orders": queue},
            },
        }
        settings.PGJOBS = {"OUTBOX": {"events": target}}
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("name", "query_code", "is_outage"),
    [
        ("AccessDeniedException", "AccessDenied", False),
        ("KmsAccessDenied", "KMS.AccessDeniedException", False),
        ("KmsDisabled", "KMS.DisabledException", False),
        ("KmsInvalidKeyUsage", "KMS.InvalidKeyUsageException", False),
        ("KmsInvalidState", "KMS.InvalidStateException", False),
        ("KmsNotFound", "KMS.NotFoundException", False),
        # These are about the account, so its other queues would fail too.
        ("KmsThrottled", "KMS.ThrottlingException", True),
        ("UnrecognizedClientException", "InvalidClientTokenId", True),
    ],
)
def test_only_an_error_about_the_account_opens_the_breaker(sqs, name, query_code, is_outage):
    sqs.error = name, query_code
    for number in range(5):
        publish("orders.placed", number, to="events")

    run_jobs(raise_errors=False)

    assert JobAttempt.objects.filter(error_message__contains=query_code).count() == 5
    assert Breaker.objects.exclude(state="closed").exists() == is_outage
