"""Statement timeout and cache of pages: looking at a busy database must not add to its load.

A section whose figures take too long is left out. Open tabs share the figures that cost most.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import Final, TypeVar

from django.core.cache.backends.locmem import LocMemCache
from django.db import connections
from django.http import HttpRequest

from ...conf import get_settings
from ...store.monitoring.transactions import read_in_time

T = TypeVar("T")

LONGEST: Final = "1s"

# Of this process, not the project's: messages of errors are not to leave it. For less long than
# the script waits, so that a refresh never shows anything older than the page did.
_FIGURES: Final = LocMemCache(__name__, {"TIMEOUT": 3})


def in_time(read: Callable[[], T]) -> T | None:
    """Call ``read`` under a statement timeout; return None when that is over."""
    return read_in_time(connections[get_settings().database], read, timeout=LONGEST)


def shared(request: HttpRequest, read: Callable[[], T], *key: object) -> T | None:
    """As ``in_time``, but a live refresh takes what another one has read in the last seconds.

    Args:
        request: if it opens a page, the figures are new: they have to show what was just done.
        read: returns the figures.
        *key: their name and all that they depend on, the user's tenants included.
    """
    name = sha256(repr((get_settings().database, key)).encode()).hexdigest()
    if "X-Pgjobs-Live" not in request.headers:
        _FIGURES.delete(name)
        return in_time(read)
    found: T | None = _FIGURES.get_or_set(name, lambda: in_time(read))
    return found
