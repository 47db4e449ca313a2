"""A statement timeout and a cache, so that watching a busy database adds little to its load.

A section whose queries time out is left out of the page. Open tabs share expensive results.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import Final, TypeVar

from django.core.cache.backends.locmem import LocMemCache
from django.http import HttpRequest

from ...conf import get_connection, get_settings
from ...store.monitoring.server import read_with_timeout

T = TypeVar("T")

STATEMENT_TIMEOUT: Final = "1s"

# Local to the process instead of the project's cache, because results include error messages. The
# timeout is shorter than the refresh interval, so a refresh never shows older data than before.
_CACHE: Final = LocMemCache(__name__, {"TIMEOUT": 3})


def with_timeout(read: Callable[[], T]) -> T | None:
    """Call ``read`` in a transaction with a statement timeout. Return None if it times out."""
    return read_with_timeout(get_connection(), read, timeout=STATEMENT_TIMEOUT)


def cached_with_timeout(request: HttpRequest, read: Callable[[], T], *key: object) -> T | None:
    """Like ``with_timeout``, but live refreshes reuse each other's results for a few seconds.

    A normal page load always reads fresh data, because it must show what the user just did.
    ``key`` must name the result and everything it depends on, including the user's tenants.
    """
    name = sha256(repr((get_settings().database, key)).encode()).hexdigest()
    if "X-Pgjobs-Live" not in request.headers:
        _CACHE.delete(name)
        return with_timeout(read)
    result: T | None = _CACHE.get_or_set(name, lambda: with_timeout(read))
    return result
