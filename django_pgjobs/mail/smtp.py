"""SMTP connections that a worker's jobs share, and how far each message got on one."""

from __future__ import annotations

import os
import re
import smtplib
from contextlib import suppress
from threading import Timer
from typing import Any, Final

from django.core.mail.backends.smtp import EmailBackend

#: In seconds. A connection outlasts the pause between two bursts under a per-minute limit.
_IDLE_TIMEOUT: Final = 75

#: The wait for the reply to the final dot, from RFC 5321, section 4.5.3.2.6.
_DATA_TIMEOUT: Final = 600

#: The backends with an idle connection, with their accounts and the timers that will close them.
_idle: Final[dict[Any, tuple[Any, Timer]]] = {}


class Session:
    """One message's use of a connection. It leaves out the recipients that are in ``reached``."""

    def __init__(self, backend: Any, reached: list[str]) -> None:
        self.backend, self.reached, self._skip = backend, list(reached), reached
        self.is_unanswered = self.is_accepted = self.is_reused = self._is_in_data = False

    def reuse(self) -> None:
        """Take the latest idle connection to the backend's account. Only one thread can pop it."""
        for other, (account, timer) in reversed(_idle.copy().items()):
            if account == _account_of(self.backend) and _idle.pop(other, None):
                timer.cancel()
                self.backend.connection, self.is_reused = other.connection, True
                return

    def watch(self, client: Any) -> None:
        """Intercept the backend's calls. Django ignores a refusal of only some recipients."""
        # A reused client still has the functions of its last session.
        sendmail, read_reply = vars(client).setdefault("_own", (client.sendmail, client.getreply))

        def getreply() -> Any:
            self.is_unanswered = self._is_in_data
            if client.sock and isinstance(client.timeout, int | float):
                client.sock.settimeout(max(client.timeout, _DATA_TIMEOUT * self._is_in_data))
            code, text = read_reply()
            self.is_unanswered, self._is_in_data = False, code == 354  # noqa: PLR2004
            return code, text

        def send_to_rest(sender: str, to: Any, data: Any, *args: Any, **kwargs: Any) -> Any:
            rest = [one for one in ([to] if isinstance(to, str) else to) if one not in self._skip]
            # Python leaves bare line feeds in a malformed part, and servers reject those.
            data = re.sub(rb"(?<!\r)\n", b"\r\n", data) if isinstance(data, bytes) else data
            self.is_accepted = False
            refused = sendmail(sender, rest, data, *args, **kwargs) if rest else {}
            self.reached += [one for one in rest if one not in refused]
            self.is_accepted = not refused
            if refused:
                raise smtplib.SMTPRecipientsRefused(refused)
            return {}

        client.getreply, client.sendmail = getreply, send_to_rest

    def end(self) -> None:
        """Keep the connection for the next job if all went well, or else close it."""
        backend = self.backend
        if self.is_accepted and (account := _account_of(backend)) and backend.connection:
            timer = Timer(_IDLE_TIMEOUT, lambda: _idle.pop(backend, None) and _close(backend))
            timer.daemon, _idle[backend] = True, (account, timer)
            timer.start()
        else:
            _close(backend)


def _close(backend: Any) -> Any:
    # A failure at QUIT must not send the message again.
    with suppress(Exception):
        backend.close()


def _account_of(backend: Any) -> Any:
    # A subclass with its own open() or close() may choose an account or finish its work there.
    is_plain = (type(backend).open, type(backend).close) == (EmailBackend.open, EmailBackend.close)
    names = "host", "port", "username", "password", "use_tls", "use_ssl", "ssl_certfile"
    return is_plain and (os.getpid(), type(backend), *(getattr(backend, one) for one in names))
