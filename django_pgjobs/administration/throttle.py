"""Throttle: limit how many items are processed per second."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

Part = TypeVar("Part")


def throttled(
    parts: Iterable[Part],
    rate: float | None,
    *,
    size: Callable[[Part], int],
    clock: Callable[[], float] = time.monotonic,
    wait: Callable[[float], None] = time.sleep,
) -> Iterator[Part]:
    """Yield ``parts``, sleeping between them to stay under ``rate`` items per second.

    Args:
        parts: produced lazily, one at a time.
        rate: None for no limit.
        size: returns the number of items in a part.
    """
    started, done = clock(), 0
    for part in parts:
        yield part
        done += size(part)
        ahead = done / rate - (clock() - started) if rate else 0.0
        if ahead > 0:
            wait(ahead)
