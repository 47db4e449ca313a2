"""A real SMTP server on loopback, behind the queue's email backend."""

from __future__ import annotations

from contextlib import contextmanager

import django
import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

from django_pgjobs.mail import smtp as sessions
from tools.machine import LOOPBACK, free_port

QUEUE = "django_pgjobs.mail.EmailBackend"
SMTP = "django.core.mail.backends.smtp.EmailBackend"


class Server:
    """Keeps the envelopes. ``replies`` has its errors, by recipient or by command."""

    def __init__(self, tls=None):
        self.port, self.received, self.replies, self.tls = free_port(), [], {}, tls
        self.connections, self.logins, self.quits = set(), 0, 0
        # How many messages a connection takes.
        self.most = None

    def authenticate(self, *args):
        self.logins += 1
        return AuthResult(success=args[-1].password == b"right", handled=False)

    def start(self):
        self.controller = Controller(
            self,
            hostname=LOOPBACK,
            port=self.port,
            ready_timeout=60,
            tls_context=self.tls,
            auth_require_tls=bool(self.tls),
            authenticator=self.authenticate,
        )
        self.controller.start()

    @contextmanager
    def outage(self):
        self.controller.stop()
        try:
            yield
        finally:
            self.start()

    async def handle_MAIL(self, server, session, envelope, address, options):
        self.connections.add(server)
        session.count = getattr(session, "count", 0) + 1
        if self.most and session.count > self.most:
            return "554 Too many messages on this connection"
        envelope.mail_from = address
        envelope.position = session.count
        return self.replies.get("MAIL", "250 OK")

    async def handle_RCPT(self, server, session, envelope, address, options):
        if hook := self.replies.get("before RCPT"):
            hook(server)
        if address not in self.replies:
            envelope.rcpt_tos.append(address)
        return self.replies.get(address, "250 OK")

    async def handle_DATA(self, server, session, envelope):
        if "DATA" not in self.replies:
            self.received.append(envelope)
        if hook := self.replies.get("after DATA"):
            await hook(server)
        return self.replies.get("DATA", "250 OK")

    async def handle_QUIT(self, server, session, envelope):
        self.quits += 1
        return self.replies.get("QUIT", "221 Bye")


@pytest.fixture
def server(monkeypatch):
    # On a slow machine, an idle connection would close between two steps of a test.
    monkeypatch.setattr(sessions, "_IDLE_TIMEOUT", 600)
    server = Server()
    server.start()
    yield server
    while sessions._idle:
        backend, (_, timer) = sessions._idle.popitem()
        timer.cancel()
        backend.connection.close()
    server.controller.stop()


@pytest.fixture(autouse=True)
def configure(settings, server, tables):
    def configure(real=SMTP, *, password=""):
        if django.VERSION >= (6, 1):
            smtp = {"host": LOOPBACK, "port": server.port, "username": "u", "password": password}
            settings.MAILERS = {
                "default": {"BACKEND": QUEUE, "OPTIONS": {"using": "real"}},
                "real": {"BACKEND": real, "OPTIONS": smtp if "smtp" in real.lower() else {}},
            }
        else:
            settings.EMAIL_BACKEND = QUEUE
            settings.EMAIL_HOST, settings.EMAIL_PORT = LOOPBACK, server.port
            settings.EMAIL_HOST_USER, settings.EMAIL_HOST_PASSWORD = "u", password
        settings.PGJOBS = {"EMAIL_BACKEND": real, "ALERT_EMAILS": ["ops@example.com"]}

    configure()
    return configure
