"""Decide how long an interrupt, such as a timeout, waits for a library call to finish.

The worker prefers to raise its exception in the project's code, after the library has returned
(interrupts.py). Meanwhile it samples the thread's stack at regular intervals. This module tells
from those samples whether the call is about to finish, or is looping, retrying or waiting in vain.
"""

from __future__ import annotations

from itertools import takewhile
from types import FrameType
from typing import Final

import psycopg

from ....conf import get_settings
from ....handler.timeouts import monotonic
from ...frames import Frame
from ...project_code import is_project_code
from .safe_points import is_recursing, is_sleeping

#: Seconds between samples of a thread's stack. If two in a row find the same stack, the thread is
#: taken to be waiting.
SAMPLE_EVERY: Final = 0.05

#: The functions that wait for a subprocess. They are matched by name and not by code object,
#: because Sentry replaces methods of Popen with wrappers.
PROGRAM_WAITS: Final = ("Popen.wait", "Popen.communicate", "BaseProcess.join")
_QUERY_WAITS: Final = ("Connection.wait", "Connection.connect")


class LibraryCall:
    """Tracks how long a library call has kept running after an interrupt became due.

    The call may finish with one wait of any length, plus ``patience`` seconds for everything else.
    """

    def __init__(self) -> None:
        # Allow only a fraction of a short grace period, so that most of it is left for cleanup.
        self.patience = min(1.0, get_settings().timeout_grace.total_seconds() / 8)
        # A *wait* is a series of samples that find the same stack, and its length is their number.
        # The longest wait doesn't count against the call.
        self._sample_count = self._current_wait = self._longest_wait = 0
        #: For each frame on the stack, when it was first seen at a line and instruction.
        self._seen_at: dict[FrameType, dict[tuple[int, int], float]] = {}

    def note(self, frames: list[Frame], *, has_moved: bool) -> None:
        """Record a sample of the stack. ``has_moved`` says whether it differs from the last."""
        self._sample_count += 1
        self._current_wait = 1 if has_moved else self._current_wait + 1
        self._longest_wait = max(self._longest_wait, self._current_wait)
        # Forget the frames that have returned. For the others, add the current position, unless
        # it already has an earlier time.
        self._seen_at = {
            frame.live: {(frame.f_lineno, frame.f_lasti): monotonic()}
            | self._seen_at.get(frame.live, {})
            for frame in frames
        }

    def is_overdue(self) -> bool:
        """Return whether the call has used up its time."""
        return (self._sample_count - self._longest_wait) * SAMPLE_EVERY > self.patience

    def is_looping(self, frame: FrameType) -> bool:
        """Return whether a frame is about to repeat what it did ``patience`` seconds ago."""
        return any(
            line == frame.f_lineno and frame.f_lasti <= offset and monotonic() - at > self.patience
            for (line, offset), at in self._seen_at.get(frame, {}).items()
        )

    def is_retrying(self, frame: FrameType) -> bool:
        """Return whether a function is about to call itself, after ``patience`` seconds."""
        seen_at = self._seen_at.get(frame, {}).values()
        return is_recursing(frame) and any(monotonic() - at > self.patience for at in seen_at)


def is_in_futile_wait(frames: list[Frame]) -> bool:
    """Return whether a library is in a wait that there is no point in letting it finish.

    That is a sleep, or a wait for a query, a subprocess or an executor.
    """
    for frame in takewhile(lambda frame: not is_project_code(frame), frames):
        name = frame.f_code.co_qualname
        is_query = name in _QUERY_WAITS and frame.f_globals is vars(psycopg.connection)
        if is_query or name in (*PROGRAM_WAITS, "Future.result"):
            return True
    return is_sleeping(frames[0])


def is_import(frame: Frame) -> bool:
    """Return whether a frame imports a module, which an exception can leave broken for good."""
    return frame.f_code.co_filename == "<frozen importlib._bootstrap>"
