"""Where an exception skips no ``with``, ``finally`` or ``except`` of a frame.

Python finds the handler of an exception in a table of bytecode offsets. That table is reliable
only for instructions that can fail, and an interrupt can arrive at others too:

- Since 3.12, the jump that ends an iteration with a condition has no entry.
- Until 3.12, an interrupt at a jump gets the handler of the instruction before the jump's target.
- Since 3.13, a thread that waits for the GIL gets an interrupt only at its next check for one.
- On 3.14, an interrupt can arrive between the call of ``__enter__()`` and its block.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise
from types import CodeType, FrameType
from typing import Final

from ...frames import Frame

#: Whether an interrupt can arrive later than at the instruction where its thread was seen.
ARRIVES_LATE: Final = sys.version_info >= (3, 13)

#: These have the right handler, and never lie between a block and its ``__exit__()``.
_READING: Final = ("LOAD_FAST", "LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF", "FOR_ITER")

#: A jump after one of these is part of an await, which an exception must not bypass.
_AWAITING: Final = ("RESUME", "CLEANUP_THROW", "END_ASYNC_FOR")

_CONDITIONAL: Final = ("POP_JUMP", "NOT_TAKEN")

#: These may have no entry in the table.
_UNLISTED: Final = ("NOP", "EXTENDED_ARG", *_CONDITIONAL)


class _Layout:
    """The blocks and loops of a code object, by bytecode offset."""

    def __init__(self, code: CodeType) -> None:
        bytecode = dis.Bytecode(code)
        self.names = {one.offset: one.opname for one in bytecode}
        self.following = dict(pairwise(self.names))
        self.jumps = {one.offset: one.argval for one in bytecode if "JUMP_BACKWARD" in one.opname}
        self.lines = {at: line for low, end, line in code.co_lines() for at in range(low, end, 2)}
        self.handlers: dict[int | None, int] = {
            at: entry.target
            for entry in bytecode.exception_entries  # type: ignore[attr-defined]
            for at in range(entry.start, entry.end, 2)
        }
        # By line, because a finally block has a second copy for when there is no exception.
        self.cleanup_lines = {self.lines.get(at) for at in self.names if self._is_handling(at)}
        self.cleanup_lines.discard(None)
        self.with_lines = {
            self.lines.get(at) for at, name in self.names.items() if name == "WITH_EXCEPT_START"
        }

    def _is_handling(self, at: int | None) -> bool:
        # The code of a handler is guarded by a block that begins with COPY.
        while (at := self.handlers.get(at)) is not None:
            if self.names[at] == "COPY":
                return True
            if self.names[at] == "PUSH_EXC_INFO":
                at = self.handlers.get(at)
        return False

    def line_at(self, at: int) -> int | None:
        """Return the line that is being run, or that a backward jump leads to."""
        return self.lines.get(self.jumps.get(at, at))

    def is_cleanup(self, at: int) -> bool:
        """Return whether ``at`` is in cleanup. A loop's jump back to a ``with`` is outside it."""
        own, line = self.lines.get(at), self.line_at(at)
        return (own if own and line in self.with_lines else line) in self.cleanup_lines

    def has_right_handler(self, jump: int) -> bool:
        """Return whether a backward jump has the handler of its loop."""
        loop = [at for at in range(self.jumps[jump], jump, 2) if at in self.names]
        names = [self.names[at] for at in loop if self.names[at] != "EXTENDED_ARG"]
        previous = names[-1] if names else ""
        if previous in _AWAITING:
            return False
        if jump in self.handlers or not previous.startswith(_CONDITIONAL):
            return True
        # The condition itself shows whether the loop is in a block.
        tests = [at for at in loop if not self.names[at].startswith(_UNLISTED)]
        return not tests or tests[-1] not in self.handlers


_layout_of: Final = lru_cache(maxsize=512)(_Layout)


def is_in_call(frame: Frame) -> bool:
    """Return whether the instruction is a call, after which Python checks for an interrupt."""
    names = _layout_of(frame.f_code).names
    at = frame.f_lasti
    is_call = names.get(at, "").startswith(("CALL", "PRECALL"))
    return is_call and names.get(at - 2) != "LOAD_SPECIAL"


def can_receive(frame: Frame) -> bool:
    """Return whether an interrupt from another thread would skip no cleanup of the frame.

    With ``ARRIVES_LATE``, the frame also needs a trap, so that its next instruction is a check.
    """
    layout = _layout_of(frame.f_code)
    at = frame.f_lasti
    handler = layout.handlers.get(at)
    if layout.is_cleanup(at):
        return False
    if ARRIVES_LATE:
        return is_in_call(frame) and layout.handlers.get(layout.following[at]) == handler
    # Python 3.11 fuses a comparison with its jump, and shows the thread at the former.
    if layout.names.get(at) == "COMPARE_OP" and layout.following[at] in layout.jumps:
        at = layout.following[at]
    if at in layout.jumps:
        is_same = layout.handlers.get(layout.jumps[at] - 2) == handler
        return is_same and layout.has_right_handler(at)
    # From any other instruction, the thread would go on to an unknown one first.
    return is_in_call(frame) or layout.names.get(at) == "RESUME" or not layout.handlers


def can_raise(frame: FrameType, *, in_cleanup: bool) -> bool:
    """Return whether a thread may raise an exception just before the frame's next instruction."""
    layout, at = _layout_of(frame.f_code), frame.f_lasti
    line = layout.line_at(at)
    if line in layout.cleanup_lines and line not in layout.with_lines and not in_cleanup:
        return False
    if at in layout.jumps:
        return layout.has_right_handler(at)
    return layout.names.get(at, "").startswith(_READING)


def is_cleaning_up(frames: Sequence[Frame]) -> bool:
    """Return whether any frame is in ``finally`` or ``except``, or enters or exits a ``with``."""
    return any(_layout_of(frame.f_code).is_cleanup(frame.f_lasti) for frame in frames)
