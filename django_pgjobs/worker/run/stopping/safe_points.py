"""Find safe points: where an exception skips no ``with``, ``finally`` or ``except`` of a frame.

Python finds the handler of an exception in a table of bytecode offsets. That table is reliable
only for instructions that can fail, and an interrupt can arrive at others too:

- Since 3.12, the jump that ends an iteration with a condition has no entry.
- Since 3.13, a thread that waits for the GIL gets an interrupt only at its next check for one.
- On 3.14, an interrupt can arrive between the call of ``__enter__()`` and its block.

Add no more patterns of bytecode. If these miss a case, list it in the table of
docs/guide/timeouts.md: such a job should run in the process pool.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Iterator, Sequence
from functools import lru_cache
from inspect import CO_GENERATOR
from itertools import pairwise
from types import CodeType, FrameType
from typing import Final, NamedTuple

from ...frames import Frame
from ...project_code import expects_timeout

#: Instructions that have the right exception handler, and never lie between a block and its
#: ``__exit__()``.
_READING: Final = ("LOAD_FAST", "LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF", "FOR_ITER")

_CALLS: Final = ("CALL", "CALL_KW", "CALL_FUNCTION_EX")

_IDLE: Final = ("NOP", "NOT_TAKEN", "PUSH_NULL")

#: These only assign a call's result to a variable, or drop it.
_ASSIGNING: Final = ("STORE_FAST", "STORE_DEREF", "UNPACK", "COPY", "POP_TOP", *_IDLE)

#: These pass a call's result to a ``with``, an ``await`` or the user of a generator.
_PASSING: Final = ("BEFORE_", "LOAD_SPECIAL", "GET_AWAITABLE", "YIELD_VALUE")

#: A jump after one of these is part of an await, which an exception must not bypass.
_AWAITING: Final = ("RESUME", "CLEANUP_THROW", "END_ASYNC_FOR")

_CONDITIONAL: Final = ("POP_JUMP", "NOT_TAKEN")

#: Instructions that may have no entry in the exception table.
_UNLISTED: Final = ("NOP", "EXTENDED_ARG", *_CONDITIONAL)


class _Guard(NamedTuple):
    """A call whose result decides whether a ``try`` with a ``finally`` begins.

    That is how locks are taken, as in ``if lock.acquire(timeout=5):``.
    """

    call: int
    jump: int
    #: The first instructions of the branches that skip the ``try`` and stay in the call's block.
    others: list[int]


class _Layout:
    """The blocks and loops of a code object, by bytecode offset.

    Here a *handler* is the code that the exception table names for an offset, and not a job's.
    """

    def __init__(self, code: CodeType) -> None:
        bytecode = dis.Bytecode(code)
        steps = list(bytecode)
        self.names = {step.offset: step.opname for step in steps}
        self.arguments = {step.offset: step.argval for step in steps}
        self.end = len(code.co_code)
        self.may_catch_timeout = expects_timeout(code) or "Exception" in code.co_names
        self.previous = {at: before for before, at in pairwise(self.names)}
        self.jumps = {step.offset: step.argval for step in steps if "JUMP_BACKWARD" in step.opname}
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
        self.sleep_lines = {
            self.lines.get(step.offset) for step in steps if step.argval == "sleep"
        }
        self.recursions = {
            step.offset
            for step, following in pairwise(steps)
            if (step.argval, following.argval) == ("self", code.co_name)
            or (step.opname, step.argval) == ("LOAD_GLOBAL", code.co_qualname)
        }
        calls = [at for at, name in self.names.items() if name in _CALLS]
        self.guards = list(filter(None, map(self._find_guard, calls)))

    def _is_handling(self, at: int | None) -> bool:
        # The code of a handler is guarded by a block that begins with COPY.
        while (at := self.handlers.get(at)) is not None:
            if self.names[at] == "COPY":
                return True
            if self.names[at] == "PUSH_EXC_INFO":
                at = self.handlers.get(at)
        return False

    def after(self, start: int) -> Iterator[int]:
        """Yield the offsets after an instruction. In Python 3.11, a call consists of two."""
        for at in range(start + 1, self.end):
            is_same_call = self.names.get(start) == "PRECALL" and self.previous.get(at) == start
            if self.names.get(at) not in {None, "EXTENDED_ARG"} and not is_same_call:
                yield at

    def past_prefix(self, at: int) -> int:
        """Return the instruction that begins at an offset. Python 3.11 traces only its prefix."""
        return next(self.after(at)) if self.names.get(at) == "EXTENDED_ARG" else at

    def _step_after(self, start: int) -> int:
        """Return the next instruction that does more than assign a result."""
        return next(at for at in self.after(start) if not self.names[at].startswith(_ASSIGNING))

    def may_need_release(self, call: int) -> bool:
        """Return whether a ``with``, or a ``try`` with a ``finally``, may begin after a call."""
        at = self._step_after(call)
        if self.names[at].startswith(_PASSING) or self._has_more_cleanup(at, than=call):
            return True
        return self._find_guard(call) is not None

    def _find_guard(self, call: int) -> _Guard | None:
        if (jump := self._find_test(call)) is None:
            return None
        branches = [self._step_after(jump), self._step_after(self.arguments[jump] - 1)]
        others = [at for at in branches if not self._has_more_cleanup(at, than=call)]
        in_block = [at for at in others if self.is_same_block(call, at)]
        # A branch that leaves the block at once would bypass an except clause around the call.
        if others == branches or (self.may_catch_timeout and in_block != others):
            return None
        return _Guard(call, jump, in_block)

    def _find_test(self, call: int) -> int | None:
        """Return the jump that tests a call's result, directly or in a variable."""
        variable = None
        for at in self.after(call):
            name = self.names[at]
            if name.startswith("POP_JUMP"):
                return at
            if name.startswith("STORE_"):
                variable = self.arguments[at]
            is_result = name.startswith(_READING) and self.arguments[at] == variable
            if not (is_result or name.startswith((*_ASSIGNING, "TO_BOOL"))):
                break
        return None

    def _has_more_cleanup(self, at: int, *, than: int) -> bool:
        return bool(self._cleanups(at) - self._cleanups(than))

    def _cleanups(self, at: int | None) -> set[int]:
        """Return the handlers around an instruction that belong to a ``with`` or a ``finally``."""
        cleanups = set()
        while (at := self.handlers.get(at)) is not None:
            names = (self.names[offset] for offset in self.after(at))
            test = next(name for name in names if not name.startswith(("LOAD_", "BUILD_TUPLE")))
            if self.names[at] == "PUSH_EXC_INFO" and not test.startswith(("CHECK_E", "POP_TOP")):
                cleanups.add(at)
        return cleanups

    def should_fail(self, call: int) -> bool:
        """Return whether to raise in place of a call's result, instead of at the next safe point.

        Cleanup code may need the result. But no other statement may run, and the exception must
        meet the ``except`` clauses of the call, and no others.
        """
        at = self._step_after(call)
        can_wait = self.names[at].startswith(_READING) and self.is_same_block(call, at)
        return not (can_wait or self.may_need_release(call))

    def is_same_block(self, first: int, second: int) -> bool:
        """Return whether two instructions have the same handler."""
        return self.handlers.get(first) == self.handlers.get(second)

    def line_at(self, at: int) -> int | None:
        """Return the line that is being run, or that a backward jump leads to."""
        return self.lines.get(self.jumps.get(self.past_prefix(at), at))

    def is_cleanup(self, at: int) -> bool:
        """Return whether ``at`` is in cleanup. A loop's jump back to a ``with`` is outside it."""
        own_line, line = self.lines.get(at), self.line_at(at)
        return (own_line if own_line and line in self.with_lines else line) in self.cleanup_lines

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


def is_sleeping(frame: Frame) -> bool:
    """Return whether the C function that a frame waits in is ``sleep()``."""
    layout = _layout_of(frame.f_code)
    return layout.lines.get(frame.f_lasti) in layout.sleep_lines


def is_recursing(frame: FrameType) -> bool:
    """Return whether a function or method is about to call itself, as urllib3 does to retry."""
    layout = _layout_of(frame.f_code)
    return layout.past_prefix(frame.f_lasti) in layout.recursions


def can_receive(frame: Frame, *, is_late: bool) -> bool:
    """Return whether another thread may interrupt a call. The frame needs a trace hook too."""
    layout, call = _layout_of(frame.f_code), frame.f_lasti
    is_exact = sys.version_info < (3, 13) or layout.is_same_block(call, next(layout.after(call)))
    return (is_exact or is_late) and not layout.may_need_release(call)


def can_raise(frame: FrameType) -> bool:
    """Return whether a thread may raise an exception just before the frame's next instruction."""
    layout = _layout_of(frame.f_code)
    at = layout.past_prefix(frame.f_lasti)
    # Readers of a traceback, such as Jinja, fail on an instruction that belongs to no line.
    if layout.lines.get(at) is None:
        return False
    if any(guard.call < at <= guard.jump for guard in layout.guards):
        return False
    if at in layout.jumps:
        return layout.has_right_handler(at)
    is_other_branch = any(at in guard.others for guard in layout.guards)
    if is_other_branch or layout.names.get(at, "").startswith(_READING):
        return True
    call = layout.previous.get(frame.f_lasti, at)
    is_after_call = layout.names.get(call) in _CALLS and layout.is_same_block(call, at)
    return is_after_call and layout.should_fail(call)


def can_raise_for_return(frame: FrameType, caller: FrameType) -> bool:
    """Return whether a frame may raise an exception instead of returning to its caller."""
    if not _layout_of(frame.f_code).names.get(frame.f_lasti, "").startswith("RETURN_"):
        return False
    is_end_of_loop = bool(frame.f_code.co_flags & CO_GENERATOR)
    return is_end_of_loop or _layout_of(caller.f_code).should_fail(caller.f_lasti)


def is_in_cleanup_block(frame: FrameType) -> bool:
    """Return whether a frame is in ``finally`` or ``except``."""
    layout = _layout_of(frame.f_code)
    line = layout.line_at(frame.f_lasti)
    return line in layout.cleanup_lines and line not in layout.with_lines


def is_cleaning_up(frames: Sequence[Frame]) -> bool:
    """Return whether any frame is in ``finally`` or ``except``, or enters or exits a ``with``."""
    return any(_layout_of(frame.f_code).is_cleanup(frame.f_lasti) for frame in frames)
