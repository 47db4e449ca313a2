"""Calls of CPython's C API that act on another thread.

See https://docs.python.org/3/c-api/threads.html

They let a timeout interrupt a handler: by raising an exception in its thread, or by installing a
trace function there.
"""

from __future__ import annotations

import ctypes
import sys
import threading
from collections.abc import Callable
from functools import cache, partial
from typing import Final

_set_async_exception: Final = ctypes.pythonapi.PyThreadState_SetAsyncExc


def raise_in_thread(thread_id: int, kind: type[BaseException], is_due: Callable[[], bool]) -> bool:
    """Have a thread raise an exception as its C call returns, if ``is_due()`` is true.

    Return whether the exception was sent.
    """
    target = ctypes.c_ulong(thread_id)
    exception = ctypes.py_object(kind)
    sender = ctypes.c_ulong(threading.get_ident())
    own_exception = ctypes.py_object(_Received)
    # The target can't move on between the check and the call, because the GIL isn't released
    # between the return from a Python function and the next call.
    if is_sent := is_due():
        _set_async_exception(target, exception)
    if sys.version_info < (3, 12):
        # In Python 3.11, while an exception for another thread is undelivered, every traced thread
        # spins at its next function call, until some thread receives such an exception. So send
        # one to this thread and catch it, before calling any function.
        try:  # noqa: SIM105
            _set_async_exception(sender, own_exception)
        except _Received:
            pass
    return is_sent


class _Received(BaseException):
    """The exception that a sender raises in itself."""


# Python 3.11 has no public way to trace another thread. Its private one no longer changes.


class _ThreadState(ctypes.Structure):
    """The start of Python 3.11's ``PyThreadState``, as declared in ``cpython/pystate.h``."""

    _fields_ = (
        ("links", ctypes.c_void_p * 3),
        ("counters", ctypes.c_int * 7),
        ("cframe", ctypes.c_void_p),
        ("c_profilefunc", ctypes.c_void_p),
        ("c_tracefunc", ctypes.c_void_p),
        ("c_profileobj", ctypes.c_void_p),
        ("c_traceobj", ctypes.c_void_p),
    )


def _own_state() -> _ThreadState:
    get_state = ctypes.PYFUNCTYPE(ctypes.c_void_p)(("PyThreadState_Get", ctypes.pythonapi))
    return _ThreadState.from_address(get_state())


#: Each thread's state, by thread id. It is freed with its thread, so never keep it in a variable.
_states: Final[dict[int, _ThreadState]] = {}


class _Registration:
    """Keeps a thread's state in ``_states`` for as long as the thread's local data exists."""

    def __init__(self) -> None:
        self._states = _states
        self._thread_id = threading.get_ident()
        _states[self._thread_id] = _own_state()

    def __del__(self) -> None:
        self._states.pop(self._thread_id, None)


class _ThisThread(threading.local):
    """Initialized in each thread, at its first use there."""

    def __init__(self) -> None:
        self.registration = _Registration() if sys.version_info < (3, 12) else None


#: Registers the calling thread, so that other threads can pass it to ``trace_thread``. Every job
#: calls this, so it runs no Python code after the first time.
allow_tracing: Final = partial(getattr, _ThisThread(), "registration")


def trace_thread(thread_id: int, function: Callable[..., object]) -> bool:
    """Do what ``sys.settrace`` would in that thread. Return False if it can't be traced.

    A thread has only one trace function, so this fails if a debugger or coverage.py traces it.
    """
    if thread_id not in _states:
        return False
    set_trace, trampoline = _tracing_functions()
    try:
        if (current := _states[thread_id].c_traceobj) is None:
            set_trace(_states[thread_id], trampoline, function)
    except KeyError:
        return False
    return current in {None, id(function)}


@cache
def _tracing_functions() -> tuple[Callable[..., int], int]:
    """Return the C function that installs a tracer, and the tracer behind ``sys.settrace``."""
    signature = ctypes.PYFUNCTYPE(
        ctypes.c_int, ctypes.POINTER(_ThreadState), ctypes.c_void_p, ctypes.py_object
    )
    # The tracer isn't exported, so install a dummy function and read it from the thread's state.
    state = _own_state()
    previous = sys.gettrace()
    sys.settrace(lambda *event: None)
    trampoline = state.c_tracefunc
    sys.settrace(previous)
    return signature(("_PyEval_SetTrace", ctypes.pythonapi)), trampoline
