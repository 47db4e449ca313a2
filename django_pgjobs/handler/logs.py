"""A bounded buffer of a handler's most recent log lines, which are stored with its attempt."""

from __future__ import annotations

from collections import deque
from typing import Final

from .errors import storable

#: Maximum number of entries, and their maximum combined length.
MAX_ENTRIES: Final = 200
MAX_CHARACTERS: Final = 16_000


class AttemptLog:
    """A ring buffer, because the last entries say most about a failure.

    ``kept`` is the job's ``keep_logs`` option.
    """

    def __init__(self, kept: str) -> None:
        self.kept = kept
        self._entries: deque[str] = deque()
        self._characters = 0
        self._dropped = 0

    def add(self, entry: str) -> None:
        """Add an entry, dropping the oldest ones if the buffer is full."""
        entry = storable(entry, MAX_CHARACTERS)
        self._entries.append(entry)
        self._characters += len(entry)
        while self._characters > MAX_CHARACTERS or len(self._entries) > MAX_ENTRIES:
            self._characters -= len(self._entries.popleft())
            self._dropped += 1

    def text(self, *, has_failed: bool) -> str | None:
        """Return the log text to store with the attempt, or None."""
        if not self._entries or not (has_failed or self.kept == "all"):
            return None
        note = [f"… {self._dropped} earlier …"] if self._dropped else []
        # Copy the entries in one call, because the handler may be logging in another thread.
        return "\n".join([*note, *self._entries.copy()])
