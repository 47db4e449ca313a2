"""Have a thread call a function before each instruction of some of its frames.

This uses ``sys.monitoring``. Python 3.11 has only ``sys.settrace``, so a thread can set a trap
only for itself there. See https://docs.python.org/3/library/sys.monitoring.html
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from types import CodeType, FrameType
from typing import Any, Final

from ....definitions.attempts.timeouts import uninterruptible
from ...frames import Frame

_monitoring: Final[Any] = getattr(sys, "monitoring", None)

#: The ids that Python doesn't reserve for debuggers, coverage, profilers and optimizers.
_TOOL_IDS: Final = (4, 3)

_traps: Final[set[Trap]] = set()


class Trap:
    """Calls ``spring`` with the frame, in which anything that it raises is raised."""

    def __init__(self, thread_id: int, spring: Callable[[FrameType], None]) -> None:
        self.spring = spring
        self.frames: frozenset[FrameType] = frozenset()
        #: The frames' code objects by ``id()``, because different ones can be equal.
        self.codes: dict[int, CodeType] = {}
        self._thread_id = thread_id
        self._restore: Callable[[], None] | None = None

    def set(self, frames: Sequence[Frame]) -> bool:
        """Watch these frames instead of any others. Return False if that is impossible."""
        tool = _tool_id()
        if tool is None and threading.get_ident() != self._thread_id:
            return False
        self.frames = frozenset(frame.live for frame in frames)
        self.codes = {id(frame.f_code): frame.f_code for frame in frames}
        _traps.add(self)
        if tool is not None:
            for code in self.codes.values():
                # Without the GIL, each change stops all threads, even if it changes nothing.
                if not _monitoring.get_local_events(tool, code):
                    _monitoring.set_local_events(tool, code, _monitoring.events.INSTRUCTION)
            return True
        if (previous := sys.gettrace()) is not _trace and self._restore is None:
            self._restore = lambda: sys.settrace(previous)
        for frame in self.frames:
            frame.f_trace, frame.f_trace_opcodes = _trace, True
        sys.settrace(_trace)
        return True

    def remove(self) -> None:
        """Stop watching. Only the watched thread can also restore its own trace function."""
        _traps.discard(self)
        self.frames = frozenset()
        if self._restore and threading.get_ident() == self._thread_id:
            self._restore()


@cache
def _tool_id() -> int | None:
    for tool in _TOOL_IDS if _monitoring else ():
        # It may be taken, if only by another thread that is here.
        with suppress(ValueError):
            _monitoring.use_tool_id(tool, __name__)
        if _monitoring.get_tool(tool) == __name__:
            _monitoring.register_callback(tool, _monitoring.events.INSTRUCTION, _on_instruction)
            return tool
    return None


@uninterruptible
def _on_instruction(code: CodeType, offset: int) -> None:
    _spring(sys._getframe(1))
    # Other threads run the same code, so the events end only when no trap needs them.
    if not _is_watched(code):
        _monitoring.set_local_events(_tool_id(), code, 0)
        # A trap may have been set meanwhile.
        if _is_watched(code):
            _monitoring.set_local_events(_tool_id(), code, _monitoring.events.INSTRUCTION)


def _is_watched(code: CodeType) -> bool:
    return any(id(code) in trap.codes for trap in _traps.copy())


@uninterruptible
def _trace(frame: FrameType, event: str, argument: object) -> None:
    if event == "opcode":
        _spring(frame)


def _spring(frame: FrameType) -> None:
    for trap in _traps.copy():
        if frame in trap.frames:
            trap.spring(frame)
