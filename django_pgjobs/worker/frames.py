"""Read the stack of a thread or a coroutine that may be running.

A frame object points into its thread's stack. If the thread returns or yields while another one
follows that pointer, Python reads freed memory and crashes. So this module copies what its callers
need while no other thread runs. Without the GIL, that pauses the whole process: look at a handler
only to interrupt or inspect it, never for every job.

Any Python code could let another thread run. That is why the reads are built from ``map``,
``attrgetter`` and itertools instead of loops: ``_read_at_once`` can then run them entirely in C.
"""

from __future__ import annotations

import ctypes
import gc
import logging
import sys
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import cache, partial
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE, CO_GENERATOR
from itertools import accumulate, repeat, takewhile, tee
from operator import attrgetter, call, is_not
from types import AsyncGeneratorType, CodeType, CoroutineType, FrameType, GeneratorType
from typing import Any, Final, NamedTuple, TypeVar

from .watchdog import IS_FREE_THREADED

_T = TypeVar("_T")

#: Before 3.14.4, reading an object would deadlock if a paused thread had just been given its lock.
_PAUSES_THREADS: Final = (
    IS_FREE_THREADED
    and sys.version_info >= (3, 14, 4)
    and hasattr(ctypes.pythonapi, "_PyEval_StopTheWorld")
)

#: The maximum number of times to read a running thread's stack in order to get all of it.
_MAX_READS: Final = 100

_RESUMABLE: Final = CO_GENERATOR | CO_COROUTINE | CO_ASYNC_GENERATOR

#: The attributes that hold the frame and the awaited object.
_AWAIT_ATTRIBUTES: Final[dict[type, tuple[str, str]]] = {
    CoroutineType: ("cr_frame", "cr_await"),
    GeneratorType: ("gi_frame", "gi_yieldfrom"),
    AsyncGeneratorType: ("ag_frame", "ag_await"),
}

#: Held across the reads of one stack. A pause that directly follows another one is cheap, because
#: few threads have resumed.
_reading: Final = threading.RLock()

#: The frames that have called ``end_stacks_here``.
_stack_ends: Final[list[FrameType]] = []


class Frame(NamedTuple):
    """A copy of a frame's attributes. The frame itself, ``live``, may have moved on since."""

    live: FrameType
    f_code: CodeType
    f_lasti: int
    f_lineno: int
    f_globals: dict[str, Any]


_get_attributes: Final = attrgetter(*Frame._fields[1:])

#: What a traceback shows of a frame: its file, line number and function.
Location = tuple[str, int, str]


@cache
def warn_of_unsafe_reads() -> None:
    """Log a warning if this Python has no GIL, and its threads can't be paused."""
    if IS_FREE_THREADED and not _PAUSES_THREADS:
        logging.getLogger("django_pgjobs").warning(
            "This free-threaded Python can't pause its threads, so a timeout, a force stop or an "
            "inspection may crash the worker. Use the standard build, or version 3.14.4 or later "
            "with the newest django-pgjobs."
        )


def end_stacks_here() -> None:
    """Leave the caller and its callers out of all stacks, in a fork that never returns to them."""
    _stack_ends.append(sys._getframe(1))


def frames_of_thread(ident: int | None) -> list[Frame]:
    """Return a thread's frames, innermost first. There are none if it is not running."""
    if ident == threading.get_ident():
        return own_frames(sys._getframe(1))
    frames: list[Frame] = []
    for _ in range(_MAX_READS):
        with _reading:
            innermost = innermost_frames().get(ident or 0)
            if innermost is None:
                return []
            frames = _copy(_outward(innermost))
        # A generator or coroutine that has yielded meanwhile no longer leads to its caller.
        if not frames[-1].f_code.co_flags & _RESUMABLE:
            break
    return frames


def own_frames(innermost: FrameType) -> list[Frame]:
    """Return a frame of the calling thread and its callers. This pauses no other thread."""
    return [Frame(live, *_get_attributes(live)) for live in _outward(innermost)]


def innermost_frames() -> dict[int, FrameType]:
    """Return the live frame of each other thread, which is safe to read only with the GIL."""
    with _gc_paused():
        frames = sys._current_frames()
    # This call's own frame would form a cycle, which keeps the handlers' variables alive.
    # Under gevent and eventlet, the id is a greenlet's, and isn't there.
    frames.pop(threading.get_ident(), None)
    return frames


def read_local(frame: Frame, name: str) -> Any:
    """Return a variable of a frame in any thread, or None."""
    with _reading:
        (variables,) = _read_at_once(map(attrgetter("f_locals"), [frame.live]))
        (value,) = _read_at_once(map(variables.get, [name]))
    return value


def stack_of_thread(ident: int | None) -> str:
    """Return a thread's current stack as text, or "" if the thread is not running."""
    return format_stack(locate_thread(ident))


def locate_thread(ident: int | None) -> list[Location]:
    """Return where a thread is, outermost call first, or nothing if it is not running."""
    return _locate(reversed(frames_of_thread(ident)))


def locate_coroutine(coroutine: object) -> list[Location]:
    """Return where a suspended coroutine is, outermost call first."""
    with _reading:
        frames = _copy(_follow_awaits(coroutine))
    return _locate(frames)


def format_stack(locations: Iterable[Location]) -> str:
    """Return locations in the format of a traceback. This reads their source files."""
    return "".join(traceback.format_list([traceback.FrameSummary(*place) for place in locations]))


def _follow_awaits(awaited: object) -> list[FrameType]:
    frames = []
    while awaited is not None:
        if names := _AWAIT_ATTRIBUTES.get(type(awaited)):
            frame, awaited = _read_at_once(map(partial(getattr, awaited), names))
        else:
            # A compiled coroutine, or a wrapper such as the one in halts.py.
            frame = getattr(awaited, "cr_frame", None)
            awaited = getattr(awaited, "cr_await", None)
        if isinstance(frame, FrameType):
            frames.append(frame)
    return frames


def _locate(frames: Iterable[Frame]) -> list[Location]:
    return [(frame.f_code.co_filename, frame.f_lineno, frame.f_code.co_name) for frame in frames]


def _outward(frame: FrameType) -> Iterator[FrameType]:
    """Iterate over a frame and its callers, without Python code: see ``_read_at_once``."""
    # The same as: while frame: yield frame; frame = frame.f_back
    frames = takewhile(bool, accumulate(repeat("f_back"), getattr, initial=frame))
    return takewhile(partial(is_not, _stack_ends[-1]), frames) if _stack_ends else frames


def _copy(frames: Iterable[FrameType]) -> list[Frame]:
    """Return a copy of each frame. All are read at the same moment."""
    frames, same_frames = tee(frames)
    pairs = zip(frames, map(_get_attributes, same_frames), strict=True)
    return [Frame(live, *attributes) for live, attributes in _read_at_once(pairs)]


def _read_at_once(values: Iterator[_T]) -> list[_T]:
    """Exhaust an iterator while no other thread runs. It must consist of built-ins alone.

    Python code could give up the GIL. Without the GIL, it could run a finalizer or a signal
    handler, which would wait forever for a lock that a paused thread holds.
    """
    with _gc_paused():
        if not _PAUSES_THREADS:
            return list(values)
        pause = _interpreter_function("_PyEval_StopTheWorld")
        resume = _interpreter_function("_PyEval_StartTheWorld")
        results: list[_T] = []
        read: Callable[[], None] = partial(results.extend, values)
        # map() makes the three calls from C. Three statements would run Python code in the pause.
        steps: Iterator[None] = map(call, [pause, read, resume])
        try:
            list(steps)
        finally:
            # This resumes the threads after an error.
            list(steps)
        return results


@cache
def _interpreter_function(name: str) -> Callable[[], None]:
    """Return a function of Python's C API, with the interpreter as its argument."""
    api = ctypes.pythonapi
    get_interpreter = ctypes.PYFUNCTYPE(ctypes.c_void_p)(("PyInterpreterState_Get", api))
    function = ctypes.PYFUNCTYPE(None, ctypes.c_void_p)((name, api))
    return partial(function, get_interpreter())


@contextmanager
def _gc_paused() -> Iterator[None]:
    """Keep the garbage collector from running while frames are read.

    Python 3.11 may collect garbage at any allocation, and a finalizer lets other threads run.
    Later versions may in an audit hook, which deadlocks if the threads are already paused.
    """
    with _reading:
        pauses = (sys.version_info < (3, 12) or _PAUSES_THREADS) and gc.isenabled()
        try:
            if pauses:
                gc.disable()
            yield
        finally:
            if pauses:
                gc.enable()
