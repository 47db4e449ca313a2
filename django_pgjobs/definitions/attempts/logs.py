"""Bounded log buffer: the last lines that a handler has logged, to be kept with its attempt."""

from __future__ import annotations

from collections import deque
from typing import Final

from ...conf import LOGS_KEPT
from .errors import storable

#: Most entries, and most characters of all together.
MOST_ENTRIES: Final = 200
MOST_CHARACTERS: Final = 16_000


class AttemptLog:
    """Ring buffer of log entries: the last ones say most about a failure.

    Args:
        kept: of which attempts: ``"failed"``, ``"all"`` or ``"none"``.
    """

    def __init__(self, kept: str) -> None:
        self.kept = kept
        self._entries: deque[str] = deque()
        self._characters = 0
        self._dropped = 0

    def add(self, entry: str) -> None:
        """Add an entry; drop the oldest ones where there is no room."""
        entry = storable(entry, MOST_CHARACTERS)
        self._entries.append(entry)
        self._characters += len(entry)
        while self._characters > MOST_CHARACTERS or len(self._entries) > MOST_ENTRIES:
            self._characters -= len(self._entries.popleft())
            self._dropped += 1

    def text(self, *, has_failed: bool) -> str | None:
        """Return what is to be kept of the attempt; None for nothing.

        Args:
            has_failed: whether it ended by an error.
        """
        if not self._entries or not (has_failed or self.kept == "all"):
            return None
        note = [f"… {self._dropped} earlier …"] if self._dropped else []
        return "\n".join([*note, *self._entries])


def log_problems(kept: object) -> list[str]:
    """Return the problems of a job's ``keep_logs``."""
    if kept in (None, *LOGS_KEPT):
        return []
    return [f"keep_logs must be 'failed', 'all' or 'none', not {kept!r}."]
