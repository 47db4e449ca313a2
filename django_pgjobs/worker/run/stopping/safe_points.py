"""Find safe points: where an exception skips no ``with``, ``finally`` or ``except`` of a frame.

To stop a job, the worker raises an exception in its thread: an *interrupt* (interrupts.py). This
module reads a frame's bytecode to say whether that is safe at the current instruction. Its terms:

- A *handler* is the code that Python jumps to on an exception, and not a job's function.
- A *block* is the instructions that have the same handler, such as the body of a ``try``.
- *Cleanup* is the code of a ``finally`` or ``except`` clause, or the exit of a ``with``.
- An instruction is identified by its bytecode offset, as in the variables ``at``, ``call`` and
  ``jump``. See https://docs.python.org/3/library/dis.html for the names of the instructions.

For example, an exception between ``lock.acquire()`` and the ``try`` whose ``finally`` releases the
lock would leave it held. So the safe point there is inside the ``try``.

Start reading at ``can_raise``. ``_BytecodeLayout`` answers its questions about one function.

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

#: Instructions that read a variable or a loop's next item. It is safe to raise before them: they
#: have the right handler, and never lie between the body of a ``with`` and its ``__exit__()``.
_READS_VARIABLE: Final = ("LOAD_FAST", "LOAD_GLOBAL", "LOAD_NAME", "LOAD_DEREF", "FOR_ITER")

_CALLS: Final = ("CALL", "CALL_KW", "CALL_FUNCTION_EX")

#: Instructions that do nothing that the program could observe.
_NO_OPS: Final = ("NOP", "NOT_TAKEN", "PUSH_NULL")

#: These only assign a call's result to a variable, or drop it.
_STORES_RESULT: Final = ("STORE_FAST", "STORE_DEREF", "UNPACK", "COPY", "POP_TOP", *_NO_OPS)

#: These pass a call's result to a ``with``, an ``await`` or the user of a generator.
_PASSES_RESULT_ON: Final = ("BEFORE_", "LOAD_SPECIAL", "GET_AWAITABLE", "YIELD_VALUE")

#: A jump after one of these is part of an await, which an exception must not bypass.
_AWAITING: Final = ("RESUME", "CLEANUP_THROW", "END_ASYNC_FOR")

#: The instructions of a conditional jump.
_CONDITIONAL: Final = ("POP_JUMP", "NOT_TAKEN")

#: Instructions that may have no entry in the exception table.
_MAYBE_NOT_IN_TABLE: Final = ("NOP", "EXTENDED_ARG", *_CONDITIONAL)


class _AcquireCall(NamedTuple):
    """A call whose result decides whether a ``try`` with a ``finally`` begins.

    That is how locks are taken, as in ``if lock.acquire(timeout=5):``.
    """

    call: int
    #: The conditional jump that tests the call's result.
    jump: int
    #: The first instructions of the branches that skip the ``try`` and stay in the call's block.
    branches_without_try: list[int]


class _BytecodeLayout:
    """The blocks and loops of a code object, by bytecode offset."""

    def __init__(self, code: CodeType) -> None:
        bytecode = dis.Bytecode(code)
        instructions = list(bytecode)
        # Each instruction's name, such as "CALL", and its argument.
        self.names = {instruction.offset: instruction.opname for instruction in instructions}
        self.arguments = {instruction.offset: instruction.argval for instruction in instructions}
        self.end = len(code.co_code)
        # Whether the code names JobTimeout or Exception, as an except clause would.
        self.may_catch_timeout = expects_timeout(code) or "Exception" in code.co_names
        # The offset of the instruction before each one.
        self.previous = {at: before for before, at in pairwise(self.names)}
        # The target of each backward jump, which is how a loop repeats.
        self.backward_jumps = {
            instruction.offset: instruction.argval
            for instruction in instructions
            if "JUMP_BACKWARD" in instruction.opname
        }
        # The source line of each offset. Instructions are two bytes apart.
        self.lines = {at: line for low, end, line in code.co_lines() for at in range(low, end, 2)}
        # The offset of each instruction's handler, if it has one.
        self.handlers: dict[int | None, int] = {
            at: entry.target
            for entry in bytecode.exception_entries  # type: ignore[attr-defined]
            for at in range(entry.start, entry.end, 2)
        }
        # Identify cleanup by line and not by offset. Python compiles a finally clause twice, and
        # the copy that runs when there is no exception looks like ordinary code.
        self.cleanup_lines = {
            self.lines.get(at) for at in self.names if self._is_handling_exception(at)
        }
        self.cleanup_lines.discard(None)
        # The lines of with statements, and the lines that mention sleep().
        self.with_lines = {
            self.lines.get(at) for at, name in self.names.items() if name == "WITH_EXCEPT_START"
        }
        self.sleep_lines = {
            self.lines.get(instruction.offset)
            for instruction in instructions
            if instruction.argval == "sleep"
        }
        # The instructions that begin to load the function itself, as ``self.name`` or ``name``.
        self.recursions = {
            instruction.offset
            for instruction, following in pairwise(instructions)
            if (instruction.argval, following.argval) == ("self", code.co_name)
            or (instruction.opname, instruction.argval) == ("LOAD_GLOBAL", code.co_qualname)
        }
        calls = [at for at, name in self.names.items() if name in _CALLS]
        self.acquire_calls = list(filter(None, map(self._find_acquire_call, calls)))

    def _is_handling_exception(self, at: int | None) -> bool:
        """Return whether an instruction runs while an exception is being handled."""
        # Walk outward through the handlers. Python covers the code of each except or finally
        # clause with a hidden handler that begins with COPY. A handler that begins with
        # PUSH_EXC_INFO is a clause that hasn't been entered, so skip its hidden handler.
        while (at := self.handlers.get(at)) is not None:
            if self.names[at] == "COPY":
                return True
            if self.names[at] == "PUSH_EXC_INFO":
                at = self.handlers.get(at)
        return False

    def after(self, start: int) -> Iterator[int]:
        """Yield the offsets of the instructions that follow ``start``."""
        for at in range(start + 1, self.end):
            # In Python 3.11, a call consists of PRECALL and CALL, which count as one instruction.
            is_same_call = self.names.get(start) == "PRECALL" and self.previous.get(at) == start
            if self.names.get(at) not in {None, "EXTENDED_ARG"} and not is_same_call:
                yield at

    def skip_extended_arg(self, at: int) -> int:
        """Return ``at``, or if that is an EXTENDED_ARG prefix, the instruction that it belongs to.

        Python 3.11 traces only the prefix of such an instruction.
        """
        return next(self.after(at)) if self.names.get(at) == "EXTENDED_ARG" else at

    def _next_after_assignment(self, start: int) -> int:
        """Return the next instruction that does more than assign a result."""
        return next(
            at for at in self.after(start) if not self.names[at].startswith(_STORES_RESULT)
        )

    def may_need_release(self, call: int) -> bool:
        """Return whether a ``with``, or a ``try`` with a ``finally``, may begin after a call."""
        at = self._next_after_assignment(call)
        if self.names[at].startswith(_PASSES_RESULT_ON) or self._has_more_cleanup(at, than=call):
            return True
        return self._find_acquire_call(call) is not None

    def _find_acquire_call(self, call: int) -> _AcquireCall | None:
        """Describe a call whose result decides whether a ``try`` begins, or else return None."""
        if (jump := self._find_jump_on_result(call)) is None:
            return None
        # Find where the code continues if the jump isn't taken, and if it is.
        jump_target = self.arguments[jump]
        branches = [
            self._next_after_assignment(jump),
            self._next_after_assignment(jump_target - 1),
        ]
        without_try = [at for at in branches if not self._has_more_cleanup(at, than=call)]
        in_block = [at for at in without_try if self.is_same_block(call, at)]
        no_branch_begins_try = without_try == branches
        # If a branch leaves the call's block at once, raising there would bypass an except clause
        # around the call.
        would_bypass_except = self.may_catch_timeout and in_block != without_try
        if no_branch_begins_try or would_bypass_except:
            return None
        return _AcquireCall(call, jump, in_block)

    def _find_jump_on_result(self, call: int) -> int | None:
        """Return the jump that tests a call's result, directly or in a variable."""
        variable = None
        for at in self.after(call):
            name = self.names[at]
            if name.startswith("POP_JUMP"):
                return at
            if name.startswith("STORE_"):
                variable = self.arguments[at]
            # Give up at the first instruction that does more than pass the result along.
            reads_result = name.startswith(_READS_VARIABLE) and self.arguments[at] == variable
            if not (reads_result or name.startswith((*_STORES_RESULT, "TO_BOOL"))):
                break
        return None

    def _has_more_cleanup(self, at: int, *, than: int) -> bool:
        """Return whether a ``with`` or a ``finally`` covers ``at`` but doesn't cover ``than``."""
        return bool(self._cleanup_handlers(at) - self._cleanup_handlers(than))

    def _cleanup_handlers(self, at: int | None) -> set[int]:
        """Return the handlers around an instruction that belong to a ``with`` or a ``finally``."""
        cleanups = set()
        while (at := self.handlers.get(at)) is not None:
            # Tell the kinds of handler apart by their first instruction that loads nothing. An
            # except clause matches the exception (CHECK_E...), or drops it if it is bare
            # (POP_TOP).
            names = (self.names[offset] for offset in self.after(at))
            test = next(name for name in names if not name.startswith(("LOAD_", "BUILD_TUPLE")))
            if self.names[at] == "PUSH_EXC_INFO" and not test.startswith(("CHECK_E", "POP_TOP")):
                cleanups.add(at)
        return cleanups

    def should_replace_result(self, call: int) -> bool:
        """Return whether to raise in place of a call's result, instead of at the next safe point.

        It is better to let the result be assigned first, because cleanup code may need it. But
        that is possible only if a safe point follows at once, in the same block: no other
        statement may run, and the exception must meet the same ``except`` clauses as the call's.
        A result that a ``with`` or a ``finally`` is about to release is never replaced.
        """
        at = self._next_after_assignment(call)
        can_wait = self.names[at].startswith(_READS_VARIABLE) and self.is_same_block(call, at)
        return not (can_wait or self.may_need_release(call))

    def is_same_block(self, first: int, second: int) -> bool:
        """Return whether two instructions have the same handler."""
        return self.handlers.get(first) == self.handlers.get(second)

    def line_at(self, at: int) -> int | None:
        """Return the line that is being run, or that a backward jump leads to."""
        return self.lines.get(self.backward_jumps.get(self.skip_extended_arg(at), at))

    def is_cleanup(self, at: int) -> bool:
        """Return whether ``at`` is in cleanup. A loop's jump back to a ``with`` is outside it."""
        # For a backward jump, judge by the line that it leads to. But the line of a with statement
        # counts as cleanup, because its exit is there too, so then use the jump's own line.
        own_line = self.lines.get(at)
        target_line = self.line_at(at)
        line = own_line if own_line and target_line in self.with_lines else target_line
        return line in self.cleanup_lines

    def has_handler_of_loop(self, jump: int) -> bool:
        """Return whether an exception at a backward jump would reach the handler of its loop."""
        loop = [at for at in range(self.backward_jumps[jump], jump, 2) if at in self.names]
        names = [self.names[at] for at in loop if self.names[at] != "EXTENDED_ARG"]
        previous = names[-1] if names else ""
        # This jump belongs to an await, and not to a loop in the source.
        if previous in _AWAITING:
            return False
        if jump in self.handlers or not previous.startswith(_CONDITIONAL):
            return True
        # A jump after a condition may be missing from the table. Having no handler is right only
        # if the condition has none either, which means that the loop is outside any try or with.
        reliable = [at for at in loop if not self.names[at].startswith(_MAYBE_NOT_IN_TABLE)]
        # The last of these is part of the condition.
        return not reliable or reliable[-1] not in self.handlers


_get_layout: Final = lru_cache(maxsize=512)(_BytecodeLayout)


def is_in_call(frame: Frame) -> bool:
    """Return whether the instruction is a call, after which Python checks for an interrupt."""
    names = _get_layout(frame.f_code).names
    at = frame.f_lasti
    is_call = names.get(at, "").startswith(("CALL", "PRECALL"))
    # A call right after LOAD_SPECIAL is that of __enter__(), on Python 3.14.
    return is_call and names.get(at - 2) != "LOAD_SPECIAL"


def is_sleeping(frame: Frame) -> bool:
    """Return whether the C function that a frame waits in is ``sleep()``."""
    layout = _get_layout(frame.f_code)
    return layout.lines.get(frame.f_lasti) in layout.sleep_lines


def is_recursing(frame: FrameType) -> bool:
    """Return whether a function or method is about to call itself, as urllib3 does to retry."""
    layout = _get_layout(frame.f_code)
    return layout.skip_extended_arg(frame.f_lasti) in layout.recursions


def can_raise_from_outside(frame: Frame, *, is_late: bool) -> bool:
    """Return whether another thread may interrupt the call that a frame is blocked in.

    The frame needs a trace hook too.
    """
    layout = _get_layout(frame.f_code)
    call = frame.f_lasti
    # Since 3.13, the exception may arrive after the call, so the next instruction must be in the
    # same block. That is waived with is_late, when the interrupt has waited long enough.
    meets_same_handler = sys.version_info < (3, 13) or layout.is_same_block(
        call, next(layout.after(call))
    )
    return (meets_same_handler or is_late) and not layout.may_need_release(call)


def can_raise(frame: FrameType) -> bool:
    """Return whether a thread may raise an exception just before the frame's next instruction."""
    layout = _get_layout(frame.f_code)
    at = layout.skip_extended_arg(frame.f_lasti)
    # Never raise at an instruction that belongs to no line. Readers of the traceback, such as
    # Jinja, would fail on it.
    if layout.lines.get(at) is None:
        return False
    # A lock may just have been acquired, and the try that releases it hasn't begun.
    if any(acquire.call < at <= acquire.jump for acquire in layout.acquire_calls):
        return False
    if at in layout.backward_jumps:
        return layout.has_handler_of_loop(at)
    # It is safe in the branch where the lock wasn't acquired, and before reading a variable.
    has_skipped_try = any(at in acquire.branches_without_try for acquire in layout.acquire_calls)
    if has_skipped_try or layout.names.get(at, "").startswith(_READS_VARIABLE):
        return True
    # Otherwise, raise only directly after a call, as if the call itself had failed.
    call = layout.previous.get(frame.f_lasti, at)
    is_after_call = layout.names.get(call) in _CALLS and layout.is_same_block(call, at)
    return is_after_call and layout.should_replace_result(call)


def can_raise_for_return(frame: FrameType, caller: FrameType) -> bool:
    """Return whether a frame may raise an exception instead of returning to its caller."""
    if not _get_layout(frame.f_code).names.get(frame.f_lasti, "").startswith("RETURN_"):
        return False
    # A generator that returns ends its caller's loop, and has no result that could be lost.
    is_end_of_loop = bool(frame.f_code.co_flags & CO_GENERATOR)
    return is_end_of_loop or _get_layout(caller.f_code).should_replace_result(caller.f_lasti)


def is_in_finally_or_except(frame: FrameType) -> bool:
    """Like ``is_cleaning_up`` for one frame, but entering or exiting a ``with`` doesn't count."""
    layout = _get_layout(frame.f_code)
    line = layout.line_at(frame.f_lasti)
    return line in layout.cleanup_lines and line not in layout.with_lines


def is_cleaning_up(frames: Sequence[Frame]) -> bool:
    """Return whether any frame is in ``finally`` or ``except``, or enters or exits a ``with``."""
    return any(_get_layout(frame.f_code).is_cleanup(frame.f_lasti) for frame in frames)
