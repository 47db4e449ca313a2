"""A late job that waits doesn't slow down the others, and still gets its timeout in time."""

from __future__ import annotations

import sys
import threading
from contextlib import contextmanager

import pytest

from django_pgjobs.worker.frames import frames_of_thread
from django_pgjobs.worker.run.stopping import trace_hooks
from django_pgjobs.worker.run.stopping.safe_points import is_in_call
from tests.fixtures.workers import PATIENCE, wait_until
from tests.worker.run.stopping.late_calls import catching, run, short_patience

__all__ = ["run", "short_patience"]

pytestmark = pytest.mark.skipif(sys.version_info < (3, 12), reason="Only one thread is traced")

FEED = """def import_feed(is_late):
  library.fetch(is_late, library.{})
  for row in range(100): str(row)
  if is_late: seen.append('next')
shared.append(import_feed)
"""


@contextmanager
def recorded_callbacks():
    """Replace the hooks' callbacks, and yield the functions in which this thread gets any."""
    tool, thread_id, names = trace_hooks._tool_id(), threading.get_ident(), []

    def record(code, *details):
        if threading.get_ident() == thread_id:
            names.append(code.co_name)

    events = [getattr(sys.monitoring.events, name) for name in trace_hooks._EVENTS]
    previous = [sys.monitoring.register_callback(tool, event, record) for event in events]
    try:
        yield names
    finally:
        for event, callback in zip(events, previous, strict=True):
            sys.monitoring.register_callback(tool, event, callback)


@pytest.mark.parametrize(
    ("wait", "is_long", "seen"),
    [
        pytest.param("request", False, ["answered", "caught"], id="the project is watched"),
        pytest.param("request", True, ["answered", "caught"], id="the library is watched too"),
        pytest.param("back_off", False, ["caught"], id="a second timeout is waiting"),
    ],
)
def test_a_healthy_job_gets_no_callbacks_while_a_late_one_waits(run, request, wait, is_long, seen):
    if is_long:
        request.getfixturevalue("short_patience")
    run.names["shared"] = shared = []
    callbacks = []

    def run_healthy_job(thread_id):
        with recorded_callbacks() as names:
            shared[0](is_late=False)
            callbacks.append(names.count("import_feed") + names.count("fetch"))

    source = FEED.format(wait) + catching("import_feed(is_late=True)")

    assert run(source, before_answer=run_healthy_job) == seen
    assert callbacks == [0]


def test_a_timeout_reaches_a_callback_that_c_code_calls_after_its_wait(run):
    """The function that has called the C code gets no event, which would resume the trace hook."""
    run.names["stopped"] = stopped = []
    callback = "def spin(item):\n  while not stopped: pass\n"

    try:
        assert run(callback + catching("library.deliver(spin)")) == ["caught"]
    finally:
        stopped.append(True)


@pytest.fixture
def two_waits():
    """Yield a thread that waits in one function and then in another, and the lock of each."""
    first, second = threading.Lock(), threading.Lock()
    first.acquire()
    second.acquire()

    def connect():
        first.acquire()

    def read():
        second.acquire()

    def handler():
        connect()
        read()
        return "done"

    thread = threading.Thread(target=handler, daemon=True)
    thread.start()
    yield thread, first, second
    thread.join(PATIENCE)


def stack_in(thread, name):
    def has_arrived():
        frame = frames_of_thread(thread.ident)[0]
        return frame.f_code.co_name == name and is_in_call(frame)

    wait_until(has_arrived, f"the thread waits in {name}")
    return frames_of_thread(thread.ident)


def test_a_trace_hook_is_not_paused_in_a_call_that_has_ended(two_waits):
    thread, first, second = two_waits
    sprung = []
    trace_hook = trace_hooks.TraceHook(thread.ident, sprung.append)
    waiting, handler, *_ = stack_in(thread, "connect")
    first.release()
    stack_in(thread, "read")

    try:
        trace_hook.pause_in(waiting)
        trace_hook.set([handler])
        second.release()
        thread.join(PATIENCE)
    finally:
        trace_hook.remove()

    assert handler.live in sprung
