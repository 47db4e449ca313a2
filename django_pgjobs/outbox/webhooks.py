"""The outbox target for webhooks: signed HTTP requests, using urllib3."""

from __future__ import annotations

import base64
import hmac
import ipaddress
import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from time import time
from typing import Any, Final
from urllib.parse import urlsplit

import urllib3
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.connectionpool import HTTPConnectionPool, HTTPSConnectionPool

from ..exceptions import EventRefused
from ..outcomes import Cancel, Retry
from .events import CONTENT_TYPE, Event
from .targets import Target

#: Concurrent requests per chunk, so that one slow host doesn't delay the other events.
_CONCURRENCY: Final = 20

#: The first digit of a successful status code.
_SUCCESS: Final = 2

#: The status codes for which Retry-After is honored.
_LATER: Final = (429, 503)

#: The status code with which a receiver unsubscribes.
_GONE: Final = 410

_LONGEST_PAUSE: Final = timedelta(hours=1)
_SECRET_PREFIX: Final = "whsec_"  # noqa: S105


class Webhooks(Target):
    """Sends each event in a POST request to its address, which is a URL.

    Requests are signed according to Standard Webhooks, so receivers can verify them with existing
    libraries. Only public IP addresses are allowed unless ``ALLOW_PRIVATE`` is True, because
    customers choose the URLs and must not be able to reach your internal network.

    Args:
        secret: ``whsec_`` followed by 24 to 64 random bytes in base64. To rotate it, pass a list
            with the new secret first. Override ``secrets_of`` for a secret per receiver.
        allow_private: Whether to allow private and loopback IP addresses.
        timeout: Seconds to wait for a response.

    Raises:
        ValueError: A secret is malformed.

    See: https://www.standardwebhooks.com
    """

    def __init__(
        self,
        name: str,
        *,
        secret: str | Sequence[str] = (),
        allow_private: bool = False,
        timeout: float = 15,
    ) -> None:
        super().__init__(name)
        self._secrets = [secret] if isinstance(secret, str) else list(secret)
        for one in self._secrets:
            _key_of(one)
        self._http = urllib3.PoolManager(
            num_pools=100,
            maxsize=_CONCURRENCY,
            retries=False,
            timeout=urllib3.Timeout(total=timeout),
        )
        if not allow_private:
            self._http.pool_classes_by_scheme = {"http": _PublicPool, "https": _PublicTlsPool}

    def secrets_of(self, event: Event) -> Sequence[str]:
        """Return the secrets to sign an event with."""
        return self._secrets

    def address_of(self, event_type: str, address: str | None) -> str:
        """Return the URL of an event."""
        url = address or self.address
        if url is None or urlsplit(url).scheme not in {"http", "https"} or not self.host_of(url):
            raise ValueError(f"the address must be an http:// or https:// URL, not {url!r}.")
        return url

    def host_of(self, address: str) -> str | None:
        """Return the URL's host. Each host has its own circuit breaker."""
        return urlsplit(address).hostname

    def send(self, events: Sequence[Event]) -> Sequence[BaseException | None]:
        """Send events concurrently."""
        with ThreadPoolExecutor(min(_CONCURRENCY, len(events)), "pgjobs-webhooks") as pool:
            return list(pool.map(self._send, events))

    def _send(self, event: Event) -> BaseException | None:
        body = event.as_json().encode()
        try:
            headers = {"content-type": CONTENT_TYPE, **self._signature(event, body)}
            response = self._http.request(
                "POST", event.address, body=body, headers=headers, redirect=False
            )
        except Exception as error:
            return error
        return _error_of(response)

    def _signature(self, event: Event, body: bytes) -> dict[str, str]:
        timestamp = int(time())
        signed = f"{event.id}.{timestamp}.".encode() + body
        signatures = [
            base64.b64encode(hmac.digest(_key_of(secret), signed, "sha256")).decode()
            for secret in self.secrets_of(event)
        ]
        headers = {"webhook-id": event.id, "webhook-timestamp": str(timestamp)}
        if signatures:
            headers["webhook-signature"] = " ".join(f"v1,{one}" for one in signatures)
        return headers


def _error_of(response: urllib3.BaseHTTPResponse) -> BaseException | None:
    """Return the error that a response stands for, or None if the event was accepted."""
    if response.status // 100 == _SUCCESS:
        return None
    message = f"The response was {response.status} {response.reason or ''}".rstrip() + "."
    if response.status == _GONE:
        return Cancel(message)
    seconds = response.headers.get("retry-after", "")
    if response.status in _LATER and seconds.isascii() and seconds.isdigit():
        pause = min(int(seconds), int(_LONGEST_PAUSE.total_seconds()))
        return Retry(message, delay=timedelta(seconds=pause))
    return EventRefused(message)


def _key_of(secret: str) -> bytes:
    """Decode a secret. Raises ValueError if it is malformed."""
    if isinstance(secret, str) and secret.startswith(_SECRET_PREFIX):
        try:
            return base64.b64decode(secret.removeprefix(_SECRET_PREFIX), validate=True)
        except ValueError:
            pass
    # Don't include the value, which may be the real secret.
    raise ValueError(f"SECRET must be {_SECRET_PREFIX} followed by base64, or a list of those.")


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


class _PublicConnection(HTTPConnection):
    def _new_conn(self) -> socket.socket:
        return _reject_private(super()._new_conn())


class _PublicTlsConnection(HTTPSConnection):
    def _new_conn(self) -> socket.socket:
        return _reject_private(super()._new_conn())


class _PublicPool(HTTPConnectionPool):
    ConnectionCls: Any = _PublicConnection


class _PublicTlsPool(HTTPSConnectionPool):
    ConnectionCls: Any = _PublicTlsConnection
