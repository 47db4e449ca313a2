"""Progress reports: how a handler makes them, and how they are stored with the job."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final

from ..parsing import plain, plain_label, short_repr
from .errors import storable

#: Maximum message length, in characters.
MAX_MESSAGE: Final = 200

#: Larger than any realistic count, and still exact as a float.
_LARGEST: Final = 1e15


@dataclass(frozen=True, slots=True)
class JobProgress:
    """The latest progress report of a running job.

    Attributes:
        current: the amount of work done.
        total: the total amount of work, or None if unknown.
        message: a short status message.
    """

    current: float
    total: float | None = None
    message: str = ""

    @property
    def percent(self) -> int | None:
        """The percentage done, from 0 to 100, or None if the total is unknown."""
        return percent_done(self.current, self.total)


def decode_progress(stored: Mapping[str, Any] | None) -> JobProgress | None:
    """Return the progress that is stored with a job."""
    return None if stored is None else JobProgress(**stored)


def percent_done(current: float, total: float | None) -> int | None:
    """Return the percentage, rounded down, or None if there is no total."""
    if not total:
        return None
    return max(0, min(100, int(100 * current / total)))


class Progress:
    """A handler's latest progress report. Thread-safe.

    Updates are cheap enough for an inner loop: they only store three values, which the heartbeat
    reads once a second. ``timeout`` is how many seconds ``current`` may stay unchanged.
    """

    __slots__ = ("_latest", "_moved_at", "_timeout")

    def __init__(self, timeout: float | None = None) -> None:
        self._timeout = timeout
        self._moved_at = monotonic()
        self._latest: tuple[float | None, float | None, str] = (None, None, "")

    @property
    def has_stalled(self) -> bool:
        """Whether ``current`` has been unchanged for longer than the timeout."""
        return self._timeout is not None and monotonic() - self._moved_at > self._timeout

    @property
    def latest(self) -> tuple[float | None, float | None, str]:
        """Current, total and message. Current is None before the first report."""
        return self._latest

    def update(self, current: float, total: float | None, message: str) -> bool:
        """Record new values, and return whether they differ from the previous ones.

        Raises:
            TypeError: a value is of the wrong type.
            ValueError: a number is not finite, or beyond 10^15.
        """
        current = _number(current)
        total = None if total is None else _number(total)
        message = message if type(message) is str else evaluate_text(message, "A progress message")
        if current != self._latest[0]:
            self._moved_at = monotonic()
        previous = self._latest
        self._latest = (current, total, message)
        return previous != self._latest

    def encode(self) -> str | None:
        """Return the latest values as JSON text; None before the first report."""
        current, total, message = self._latest
        if current is None:
            return None
        values: dict[str, Any] = {"current": current}
        if total is not None:
            values["total"] = total
        if message:
            values["message"] = storable(message, MAX_MESSAGE)
        return json.dumps(values)


def _number(value: Any) -> float:
    number: float = value
    if type(number) not in (int, float):
        # NumPy's float64 is a subclass of float.
        number = float(value) if isinstance(value, float) else plain(value)
        if type(number) not in (int, float):
            raise TypeError(f"Progress must be an int or float, not {short_repr(value)}.")
    # This also rejects NaN and infinity.
    if not -_LARGEST <= number <= _LARGEST:
        raise ValueError(f"Progress must be a number of at most 10^15, not {short_repr(value)}.")
    return number


def evaluate_text(value: object, subject: str) -> str:
    """Evaluate lazy text now, because the worker's threads don't have the job's language."""
    text = plain_label(value)
    if not isinstance(text, str):
        raise TypeError(f"{subject} must be a string, not {short_repr(value)}.")
    return text
