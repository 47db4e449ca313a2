"""Have a thread call a function before each instruction of some of its frames.

The worker uses this to stop a handler: the function raises an exception once the thread has
reached a place where that is safe (interrupts.py). A hook's ``frames`` are watched in that way.
Its ``calls`` are further frames, of which only the return is reported.

There are two implementations. ``sys.monitoring`` reports *events* to a registered *tool*, and they
arrive in ``_on_event``. On Python 3.11, or if no tool id is free, a trace function is used
instead, which is ``_trace``. Both end in ``_call_hooks``, which calls the hooks. See
https://docs.python.org/3/library/sys.monitoring.html
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from types import CodeType, FrameType
from typing import Any, Final

from ....adapters.cpython import trace_thread
from ....handler.timeouts import uninterruptible
from ...frames import Frame, frames_of_thread

_monitoring: Final[Any] = getattr(sys, "monitoring", None)

#: The ids that Python doesn't reserve for debuggers, coverage and profilers.
_TOOL_IDS: Final = (4, 5, 3)

#: The events of ``sys.monitoring``, and their names for a trace function.
_EVENTS: Final = {"INSTRUCTION": "opcode", "PY_RETURN": "return", "RAISE": "exception"}

#: The hooks that are set, for all threads.
_trace_hooks: Final[set[TraceHook]] = set()


class TraceHook:
    """Calls functions in a watched thread. What they raise is raised in the watched frame.

    Args:
        on_instruction: Called before each instruction of a watched frame.
        on_error: Called when an exception reaches a watched frame.
        on_return: Called when one of the watched calls ends.
    """

    def __init__(
        self,
        thread_id: int,
        on_instruction: Callable[[FrameType], None],
        on_error: Callable[[FrameType, BaseException], None] = lambda frame, error: None,
        on_return: Callable[[FrameType], None] = lambda frame: None,
    ) -> None:
        self.thread_id = thread_id
        self.on_instruction = on_instruction
        self.on_error = on_error
        self.on_return = on_return
        self.frames = self.calls = frozenset[FrameType]()
        #: For each watched code object, a bit mask of the events that the hook needs. The keys are
        #: ids, because different code objects can be equal.
        self.events: dict[int, int] = {}
        #: The only code that has events while the hook is paused.
        self.paused_in: CodeType | None = None
        self._codes: list[CodeType] = []
        self._restore_previous_trace: Callable[[], None] | None = None

    def set(self, frames: Sequence[Frame], calls: Sequence[Frame] = ()) -> bool:
        """Watch these frames and calls instead of any others. Return whether that works."""
        self.frames = frozenset(frame.live for frame in frames)
        self.calls = frozenset(frame.live for frame in calls)
        _trace_hooks.add(self)
        if _tool_id() is None:
            return self._set_trace()
        for frame in frames:
            _prepare_for_other_tools(frame.f_code)
        call_events = {id(frame.f_code): _monitoring.events.PY_RETURN for frame in calls}
        frame_events = {id(frame.f_code): _all_local_events() for frame in frames}
        self.events = call_events | frame_events
        self._codes = [frame.f_code for frame in (*frames, *calls)]
        self._update_all_events()
        return True

    def pause_in(self, caller: Frame) -> None:
        """Watch only ``caller``, the thread's innermost frame, until its call returns or raises.

        Events are enabled per code object, so they slow down every thread that runs a watched
        function. The watched thread resumes the hook itself, at its next event. If that happens
        during this call, one function can lack its events for a moment, which only delays the
        hook.
        """
        if _tool_id() is None or self.paused_in is caller.f_code:
            return
        self.resume()
        _prepare_for_other_tools(caller.f_code)
        self.paused_in = caller.f_code
        _trace_hooks.add(self)
        _update_events(caller.f_code)
        # The thread may have left that frame before it had events. The other frames have kept
        # theirs until now, so nothing was missed.
        if frames_of_thread(self.thread_id)[:1] != [caller]:
            self.paused_in = None
        self._update_all_events()

    def resume(self) -> None:
        """Watch all frames and calls again."""
        if self.paused_in is not None:
            self.paused_in = None
            self._update_all_events()

    def needed_events_for(self, code: CodeType) -> int:
        """Return a bit mask of the events that the hook now needs from a code object."""
        if (paused_in := self.paused_in) is None:
            return self.events.get(id(code), 0)
        return _all_local_events() if code is paused_in else 0

    def _update_all_events(self) -> None:
        for code in self._codes:
            _update_events(code)

    def _set_trace(self) -> bool:
        """Watch the frames with a trace function. Return whether it could be installed."""
        if threading.get_ident() == self.thread_id:
            previous = sys.gettrace()
            if previous is not _trace and self._restore_previous_trace is None:
                self._restore_previous_trace = lambda: sys.settrace(previous)
            sys.settrace(_trace)
        elif not trace_thread(self.thread_id, _trace):
            return False
        for frame in self.frames | self.calls:
            frame.f_trace = _trace
            frame.f_trace_opcodes |= frame in self.frames
        return True

    def remove(self) -> None:
        """Stop watching. Only the watched thread can also restore its own trace function."""
        _trace_hooks.discard(self)
        self.frames = self.calls = frozenset()
        if self._restore_previous_trace and threading.get_ident() == self.thread_id:
            self._restore_previous_trace()


def without_trace_hook(frames: list[Frame]) -> list[Frame]:
    """Return a stack without the hook's own frames, where watched code spends most of its time."""
    hook_indexes = [index for index, frame in enumerate(frames) if frame.f_globals is globals()]
    outermost_hook_index = max(hook_indexes, default=-1)
    return frames[outermost_hook_index + 1 :]


@cache
def _claim_tool_id(name: str) -> int | None:
    """Register a tool of this name with ``sys.monitoring``. Return its id, or None on failure."""
    for tool in _TOOL_IDS if _monitoring else ():
        # The id may be taken, possibly by another thread that is running this function.
        with suppress(ValueError):
            _monitoring.use_tool_id(tool, name)
        if _monitoring.get_tool(tool) == name:
            return tool
    return None


@cache
def _tool_id() -> int | None:
    """Return our tool's id, or None if there is none. The first call registers its callbacks."""
    if (tool := _claim_tool_id(__name__)) is not None:
        for name, event in _EVENTS.items():
            callback = partial(_on_event, event)
            _monitoring.register_callback(tool, getattr(_monitoring.events, name), callback)
    return tool


def _prepare_for_other_tools(code: CodeType) -> None:
    """Keep a debugger, coverage or a profiler that starts later from disabling a trace hook.

    The first time that two tools want the same event of a code object, CPython forgets which tool
    has enabled its instruction events. So make that happen in advance, by enabling an event for a
    second tool of ours, which has no callbacks.
    """
    idle_tool = _claim_tool_id(f"{__name__} (idle)")
    if idle_tool is not None and not _monitoring.get_local_events(idle_tool, code):
        _monitoring.set_local_events(idle_tool, code, _monitoring.events.PY_RETURN)


def _update_events(code: CodeType) -> None:
    """Enable the events that any trace hook needs, and no others. All threads get them.

    Instructions and returns are *local* events, which are enabled for one code object. RAISE is
    enabled for all code, as long as there is any hook.
    """
    tool = _tool_id()
    # Loop, because another thread may be running this too. Check before setting, because without
    # the GIL each call stops all threads.
    while _monitoring.get_local_events(tool, code) != (events := _needed_events(code)):
        _monitoring.set_local_events(tool, code, events)
    while _monitoring.get_events(tool) != (
        events := _monitoring.events.RAISE if _trace_hooks else 0
    ):
        _monitoring.set_events(tool, events)


def _needed_events(code: CodeType) -> int:
    return max(
        (trace_hook.needed_events_for(code) for trace_hook in _trace_hooks.copy()), default=0
    )


def _all_local_events() -> int:
    return int(_monitoring.events.PY_RETURN | _monitoring.events.INSTRUCTION)


@uninterruptible
def _on_event(event: str, code: CodeType, offset: int, value: Any = None) -> None:
    """Receive an event of ``sys.monitoring``, in whichever thread runs the code.

    For the event "exception", ``value`` is the exception.

    An event shows that the thread is running again, so its paused hooks resume. If no hook watches
    the code any longer, its events are turned off.
    """
    for trace_hook in _trace_hooks.copy():
        if trace_hook.thread_id == threading.get_ident():
            trace_hook.resume()
    for trace_hook in _trace_hooks.copy():
        if id(code) in trace_hook.events:
            return _call_hooks(sys._getframe(1), event, value)
    return _update_events(code)


@uninterruptible
def _trace(frame: FrameType, event: str, value: Any) -> None:
    """The trace function. It uninstalls itself once its thread is no longer watched."""
    if _is_this_thread_watched():
        # For an exception, value is a tuple of its class, the exception and its traceback.
        error = value[1].with_traceback(value[2]) if event == "exception" else None
        try:
            _call_hooks(frame, event, error)
        except BaseException:
            frame.f_trace = _TraceReinstaller()  # type: ignore[assignment]
            raise
    elif sys.gettrace() is _trace:
        sys.settrace(None)


def _is_this_thread_watched() -> bool:
    """Return whether a hook watches any frame of the calling thread."""
    return any(
        trace_hook.frames
        for trace_hook in _trace_hooks.copy()
        if trace_hook.thread_id == threading.get_ident()
    )


class _TraceReinstaller:
    """Reinstalls the trace function when it is freed.

    Python uninstalls a trace function that raises, and then frees the frame's ``f_trace``.
    """

    def __del__(self) -> None:
        if _is_this_thread_watched():
            sys.settrace(_trace)


def _call_hooks(frame: FrameType, event: str, error: Any) -> None:
    """Pass an event to each hook that watches the frame. The hook's callback may raise."""
    try:
        for trace_hook in _trace_hooks.copy():
            if event == "opcode" and frame in trace_hook.frames:
                trace_hook.on_instruction(frame)
            elif event == "return" and frame in trace_hook.calls:
                trace_hook.on_return(frame)
            elif event == "exception" and frame in trace_hook.frames:
                trace_hook.on_error(frame, error)
    except BaseException as raised:
        # Drop the hook's frames from the traceback. The user wants to see where the handler was,
        # and not how it was stopped.
        raised.__traceback__ = None
        raise
