"""Share SMTP connections between a worker's jobs, and track how far each message has got.

Each delivery attempt has a ``Session``, which does three things:

- ``reuse`` takes over an idle connection from an earlier job, and ``end`` leaves one for the next.
- ``share_permit`` keeps idle connections from exceeding a concurrency limit across workers.
- ``watch`` records which recipients the server has accepted, so that a retry sends no duplicates.
"""

from __future__ import annotations

import os
import re
import smtplib
from contextlib import suppress
from threading import Timer
from time import sleep
from typing import Any, Final
from weakref import WeakKeyDictionary

from django.core.mail.backends.smtp import EmailBackend

from ..conf import get_settings

#: Seconds that an idle connection stays open. A server accepts few connections, so this is only
#: long enough for mail that is already due.
_IDLE_TIMEOUT: Final = 2.0

#: The shorter idle timeout of a connection whose concurrency permit may go to another worker.
_HANDOVER_TIMEOUT: Final = 0.25

#: The most messages on one connection, unless they are bulk mail. By default, Exim delays any
#: further ones until its next queue run.
_MESSAGES_PER_CONNECTION: Final = 10

#: Seconds to wait for the reply to a message's data (RFC 5321, section 4.5.3.2.6).
_DATA_TIMEOUT: Final = 600

#: The reply with which a server asks for a message's data.
_START_DATA: Final = 354

#: For each backend with an idle connection: its account key, and the timer that will close it.
_idle: Final[dict[Any, tuple[Any, Timer]]] = {}

#: How many messages each connection has carried.
_message_counts: Final[WeakKeyDictionary[Any, int]] = WeakKeyDictionary()


class Session:
    """One message's use of a connection to the mail server.

    Attributes:
        reached: The recipients that have the message. A retry doesn't send it to them again.
        is_accepted: The server has accepted the message for all remaining recipients.
        is_unanswered: The message's data was sent, but the server's reply hasn't arrived.
        is_reused: The connection was opened by an earlier job.
    """

    def __init__(self, backend: Any, reached: list[str], *, is_bulk: bool = False) -> None:
        self.backend = backend
        self.reached = list(reached)
        self._is_bulk = is_bulk
        self._idle_timeout: float | None = _IDLE_TIMEOUT
        self.restart()

    def restart(self) -> None:
        """Prepare to send to the remaining recipients, on a new connection."""
        self._recipients_to_skip = list(self.reached)
        self.is_unanswered = False
        self.is_accepted = False
        self.is_reused = False
        self._awaits_reply_to_data = False
        self._has_replied = False

    @property
    def is_server_up(self) -> bool:
        """Whether the server has replied during this message, and didn't stall after its data.

        A server that stalls at an address is up: the recipient's domain may be the slow one.
        """
        return self._has_replied and not self.is_unanswered

    @property
    def is_shareable(self) -> bool:
        """Whether jobs may share this backend's connections."""
        return get_settings().email_reuse_connections and bool(_account_key(self.backend))

    def reuse(self, recipients: int = 1) -> None:
        """Take over the latest idle connection to the backend's account, if there is one.

        A connection that has carried too many messages is closed instead. Either way, a process
        never has more connections than it had messages in flight at once.
        """
        # A subclass may send each recipient their own copy.
        messages = 1 if type(self.backend) is EmailBackend else recipients
        for idle_backend, (account, timer) in reversed(_idle.copy().items()):
            # If several threads, or the idle timer, want this connection, only one can pop it.
            if account == _account_key(self.backend) and _idle.pop(idle_backend, None):
                timer.cancel()
                if self._has_room(idle_backend.connection, messages):
                    self.backend.connection = idle_backend.connection
                    self.is_reused = True
                else:
                    _close(idle_backend)
                return

    def share_permit(self, *, has_bulk_mail: bool) -> None:
        """Stay within a concurrency limit whose permits pass between workers.

        The limit stands for the server's limit on connections, so a job normally closes its
        connection before it returns its permit. During a run of bulk mail, the connection stays
        open for ``_HANDOVER_TIMEOUT`` so that the next job can reuse it. The permit may go to
        another worker meanwhile, so a job that needs a new connection first waits out that time.
        """
        self._idle_timeout = _HANDOVER_TIMEOUT if self._is_bulk and has_bulk_mail else None
        if (self._is_bulk or has_bulk_mail) and not self.is_reused:
            # The other worker also needs time to say QUIT.
            sleep(2 * _HANDOVER_TIMEOUT)

    def _has_room(self, client: Any, messages: int) -> bool:
        total = _message_counts.get(client, 0) + messages
        return self._is_bulk or total <= _MESSAGES_PER_CONNECTION

    def watch(self, client: Any) -> None:
        """Patch an ``smtplib.SMTP`` client to record the server's replies in this session.

        The patched client also skips the recipients in ``reached``, and raises if the server
        refuses only some recipients, which Django would ignore.
        """
        # Keep the client's original methods. A reused client still has its last session's patches.
        originals = client.sendmail, client.getreply
        sendmail, read_reply = vars(client).setdefault("_own", originals)

        def getreply() -> Any:
            # If no reply to the data arrives, this stays True: the server may have the message.
            self.is_unanswered = self._awaits_reply_to_data
            if client.sock and isinstance(client.timeout, int | float):
                shortest_timeout = _DATA_TIMEOUT if self._awaits_reply_to_data else 0
                client.sock.settimeout(max(client.timeout, shortest_timeout))
            code, text = read_reply()
            self._has_replied = True
            self.is_unanswered = False
            self._awaits_reply_to_data = code == _START_DATA
            return code, text

        def send_to_rest(sender: str, to: Any, data: Any, *args: Any, **kwargs: Any) -> Any:
            recipients = [to] if isinstance(to, str) else to
            rest = [address for address in recipients if address not in self._recipients_to_skip]
            # Python leaves bare line feeds in a malformed part, and servers reject those.
            if isinstance(data, bytes):
                data = re.sub(rb"(?<!\r)\n", b"\r\n", data)
            self.is_accepted = False
            _message_counts[client] = _message_counts.get(client, 0) + 1
            refused = sendmail(sender, rest, data, *args, **kwargs) if rest else {}
            self.reached += [address for address in rest if address not in refused]
            self.is_accepted = not refused
            if refused:
                raise smtplib.SMTPRecipientsRefused(refused)
            return {}

        client.getreply = getreply
        client.sendmail = send_to_rest

    def end(self) -> None:
        """Keep the connection for the next job if all went well, or else close it."""
        backend = self.backend
        is_usable = self.is_accepted and self.is_shareable and backend.connection
        if is_usable and self._idle_timeout is not None:
            timer = Timer(self._idle_timeout, _close_if_idle, [backend])
            timer.daemon = True
            _idle[backend] = (_account_key(backend), timer)
            timer.start()
        else:
            _close(backend)


def _close_if_idle(backend: Any) -> None:
    if _idle.pop(backend, None):
        _close(backend)


def _close(backend: Any) -> None:
    # A failure at QUIT must not send the message again.
    with suppress(Exception):
        backend.close()


def _account_key(backend: Any) -> Any:
    """Return what backends must have in common to share a connection, or False if they can't."""
    # A subclass with its own open() or close() may choose an account or finish its work there.
    kind = type(backend)
    if (kind.open, kind.close) != (EmailBackend.open, EmailBackend.close):
        return False
    names = "host", "port", "username", "password", "use_tls", "use_ssl", "ssl_certfile"
    return (os.getpid(), kind, *(getattr(backend, name) for name in names))
