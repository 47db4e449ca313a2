"""A local server that receives webhooks."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Lock, Thread

import pytest
from django.db import connection as wrapper

from django_pgjobs import enqueue_many
from django_pgjobs.conf import get_settings
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.outbox import new_event, publish
from django_pgjobs.testing import advance, run_jobs
from tests.fixtures.workers import PATIENCE

#: What a receiver sends before it trickles a response that never ends.
TRICKLES = {
    "headers": b"HTTP/1.1 200 OK\r\nPadding: ",
    "body": b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n",
}


class Receiver(ThreadingHTTPServer):
    """Answers each request with the status that its path names, and keeps it."""

    request_queue_size = 100

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.scheme = "http" if tls is None else "https"
        self.requests = []
        self.clients = set()
        self.retry_after = "120"
        #: The status of every response, whatever its path.
        self.outage = None
        #: How many more requests it accepts before it answers 429. None for no limit.
        self.allowance = None
        #: The bodies of the requests within the allowance.
        self.accepted = []
        self._lock = Lock()
        self.has_lost_client = Event()
        self.is_open = Event()

    def url(self, path):
        return f"{self.scheme}://127.0.0.1:{self.server_port}/{path}"

    def is_over_limit(self, body):
        """Count a request against the allowance."""
        with self._lock:
            if self.allowance is None:
                return False
            if self.allowance == 0:
                return True
            self.allowance -= 1
            self.accepted.append(body)
            return False


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.requests.append((dict(self.headers), body))
        self.server.clients.add(self.client_address)
        path = self.server.outage or self.path.partition("?")[0].strip("/")
        if path == "200" and self.server.is_over_limit(body):
            path = "429"
        if path in TRICKLES:
            self.trickle(TRICKLES[path])
            return
        if path == "held":
            self.server.is_open.wait(PATIENCE)
            path = "200"
        self.send_response(int(path))
        self.send_header("Retry-After", self.server.retry_after)
        self.send_header("Location", self.server.url(200))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def trickle(self, start):
        self.close_connection = True
        with suppress(OSError):
            self.wfile.write(start)
            while not self.server.is_open.wait(0.02):
                self.wfile.write(b"x")
        self.server.has_lost_client.set()

    def log_message(self, *args):
        """Don't log requests."""


@pytest.fixture
def start_receiver():
    def start(tls=None):
        receiver = stack.enter_context(Receiver(tls))
        thread = Thread(target=receiver.serve_forever, args=(0.01,))
        thread.start()
        for step in (thread.join, receiver.shutdown, receiver.is_open.set):
            stack.callback(step)
        return receiver

    with ExitStack() as stack:
        yield start


@pytest.fixture
def receiver(start_receiver):
    return start_receiver()


@pytest.fixture
def configure(settings):
    """Return a function that configures a target called ``customers``."""

    def configure(**options):
        backend = "django_pgjobs.outbox.webhooks.Webhooks"
        options = {"BACKEND": backend, "ALLOW_PRIVATE": True, "MAX_ATTEMPTS": 2, **options}
        settings.PGJOBS = {"OUTBOX": {"customers": options}}

    return configure


def deliver(*urls):
    jobs = enqueue_many(
        new_event("orders.placed", {"id": 7}, to="customers", address=url) for url in urls
    )
    run_jobs(raise_errors=False)
    return jobs


def send(url, count=1, **options):
    return [publish("placed", {}, to="customers", address=url, **options) for _ in range(count)]


def wait(*durations):
    for duration in durations:
        advance(duration)
        run_jobs(raise_errors=False)


def problems():
    """Return the kinds of problems, other than that a test has no processes."""
    found = read_health_data(wrapper.connection, get_settings()).causes
    kinds = {one.kind for cause in found for one in (cause, *cause.consequences)}
    return kinds - {Kind.MAINTENANCE, Kind.NO_WORKERS, Kind.OVERDUE_JOBS, Kind.PARTITIONS}
