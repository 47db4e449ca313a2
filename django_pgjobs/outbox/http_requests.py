"""HTTP requests to untrusted URLs: with a wall-clock deadline, and only to public IP addresses.

Each request runs in its own thread. At the deadline, the caller shuts down the request's socket,
which ends any blocked read. The subclasses of urllib3's connections and pools exist to give that
socket to the ``Request``, and the ``_Public`` ones also check the address that it is connected to.
"""

from __future__ import annotations

import ipaddress
import socket
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from time import monotonic
from typing import Any, Final
from urllib.parse import unquote_to_bytes, urlsplit

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.connectionpool import HTTPConnectionPool, HTTPSConnectionPool

from ..adapters import Assumption
from ..exceptions import EventRefused
from .deadlines import start_thread, timed_out

#: The most bytes and seconds to spend on a response's body. It is read only so that its connection
#: can be reused, which isn't worth more.
_BODY_BYTES: Final = 65_536
_BODY_SECONDS: Final = 0.25

_request: Final[ContextVar[Request]] = ContextVar("pgjobs_outbox_request")


def new_pools(*, size: int, seconds: float, allow_private: bool) -> urllib3.PoolManager:
    """Return connection pools for ``Request``, which keep ``size`` connections per server."""
    pools = urllib3.PoolManager(
        num_pools=100, maxsize=size, retries=False, timeout=urllib3.Timeout(total=seconds)
    )
    pools.pool_classes_by_scheme = (
        {"http": _Pool, "https": _TlsPool}
        if allow_private
        else {"http": _PublicPool, "https": _PublicTlsPool}
    )
    return pools


class Request:
    """A POST request that runs in its own thread. The caller calls ``end`` at ``ends_at``.

    Args:
        on_change: Called in that thread when ``ends_at`` has become earlier.

    Attributes:
        ends_at: When there is nothing more to wait for, on the monotonic clock.
    """

    def __init__(
        self, pools: urllib3.PoolManager, seconds: float, on_change: Callable[[], None]
    ) -> None:
        self._pools = pools
        self._on_change = on_change
        self._outcome: urllib3.BaseHTTPResponse | Exception = timed_out(seconds)
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self._has_ended = False
        self.ends_at = monotonic() + seconds

    def start(self, url: str, body: bytes, headers: urllib3.HTTPHeaderDict) -> None:
        """Start sending the request, with headers from ``merge_headers``."""
        start_thread(partial(self._run, url, body, headers))

    def end(self) -> urllib3.BaseHTTPResponse | Exception:
        """Stop the request if it is still running, and return its response or error."""
        with self._lock:
            # Read the outcome before the shutdown. Headers that it cuts short would look like a
            # complete response.
            outcome = self._outcome
            self._has_ended = True
            if self._socket is not None:
                with suppress(OSError):
                    # Not SSLSocket.shutdown(), which turns off encryption for the other thread.
                    socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        return outcome

    def attach(self, connected: Any) -> None:
        """Set the socket that ``end`` shuts down. Raises TimeoutError after ``end``."""
        with self._lock:
            if self._has_ended and connected is not None:
                raise TimeoutError
            self._socket = connected

    def detach(self) -> None:
        """Forget the socket, so that ``end`` leaves it open."""
        with self._lock:
            self._socket = None

    def _run(self, url: str, body: bytes, headers: Mapping[str, str]) -> None:
        """Send the request and store its outcome. This runs in the request's own thread."""
        _request.set(self)
        try:
            self._outcome = response = self._pools.request(
                "POST", url, body=body, headers=headers, redirect=False, preload_content=False
            )
        except Exception as error:
            self._outcome = error
        else:
            self._end_within(_BODY_SECONDS)
            # The status has decided the outcome, whatever happens to the body.
            with suppress(Exception), response:
                response.read(_BODY_BYTES, decode_content=False)
            response.release_conn()
        self._end_within(0)

    def _end_within(self, seconds: float) -> None:
        self.ends_at = min(self.ends_at, monotonic() + seconds)
        self._on_change()


def merge_headers(url: str, headers: Mapping[str, str]) -> urllib3.HTTPHeaderDict:
    """Return the headers to send to a URL. Of names that differ only in case, the last wins."""
    merged = urllib3.HTTPHeaderDict()
    for name, value in [*headers.items(), *_authorization(url).items()]:
        merged[name] = value
    return merged


def _authorization(url: str) -> dict[str, str]:
    """Return the header for a URL's ``user:password@``, which urllib3 would ignore."""
    parts = urlsplit(url)
    if not (parts.username or parts.password):
        return {}
    credentials = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
    return urllib3.make_headers(basic_auth=credentials.decode("latin-1"))


def _reject_private(connected: socket.socket) -> socket.socket:
    """Return a connected socket, or raise EventRefused if its peer is not a public address.

    This is checked after connecting and before sending, because DNS could return a different
    address between an earlier check and the connection.
    """
    address = ipaddress.ip_address(connected.getpeername()[0].partition("%")[0])
    mapped = getattr(address, "ipv4_mapped", None) or address
    if mapped.is_global and not mapped.is_multicast:
        return connected
    connected.close()
    raise EventRefused(f"{address} is not a public IP address. Set ALLOW_PRIVATE to allow it.")


class _Connection(HTTPConnection):
    """A connection that gives its socket to the current ``Request`` before it sends."""

    def request(self, *args: Any, **kwargs: Any) -> None:
        if self.sock is None:
            self.connect()
        # pyOpenSSL wraps the socket.
        _request.get().attach(self._vet(getattr(self.sock, "socket", self.sock)))
        super().request(*args, **kwargs)

    def _vet(self, connected: Any) -> Any:
        """Return the socket if a request may be sent on it. A subclass may raise instead."""
        return connected


class _TlsConnection(_Connection, HTTPSConnection):
    pass


class _PublicConnection(_Connection):
    def _vet(self, connected: Any) -> Any:
        return _reject_private(connected)

    def _new_conn(self) -> socket.socket:
        # Check before the TLS handshake. request() checks again, without a private method.
        return _reject_private(super()._new_conn())


class _PublicTlsConnection(_PublicConnection, HTTPSConnection):
    pass


class _Pool(HTTPConnectionPool):
    ConnectionCls: Any = _Connection

    def _put_conn(self, conn: Any) -> None:
        # Another request may take the connection now, so this one must not shut it down.
        _request.get().detach()
        super()._put_conn(conn)


class _TlsPool(_Pool, HTTPSConnectionPool):
    ConnectionCls: Any = _TlsConnection


class _PublicPool(_Pool):
    ConnectionCls: Any = _PublicConnection


class _PublicTlsPool(_Pool, HTTPSConnectionPool):
    ConnectionCls: Any = _PublicTlsConnection


def _probe_hooks() -> bool:
    """Return whether urllib3 still uses our pools and connections, and their private methods."""

    def refuse() -> None:
        raise EventRefused

    pools = new_pools(size=1, seconds=1, allow_private=False)
    # An empty label can't be encoded, so nothing is looked up even if a hook is bypassed.
    for url in ("http://probe..invalid", "https://probe..invalid"):
        connection: Any = pools.connection_from_url(url)._new_conn()
        connection._new_conn = refuse
        if not isinstance(connection, _PublicConnection):
            return False
        try:
            connection.connect()
        except EventRefused:
            # As it should, connect() has called _new_conn(), where the address is checked.
            continue
        return False
    return hasattr(HTTPConnectionPool, "_put_conn")


URLLIB3_HOOKS: Final = Assumption(
    "urllib3", "webhooks could reach private addresses", _probe_hooks
)
