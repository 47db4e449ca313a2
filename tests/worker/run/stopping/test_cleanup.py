"""An interrupt skips no ``with``, ``finally`` or ``except``, whichever Python compiled them."""

from __future__ import annotations

import subprocess
import sys
import threading

import pytest
from asgiref.local import Local
from django.utils.formats import number_format

from django_pgjobs.adapters import cpython
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.worker.frames import frames_of_thread, own_frames
from django_pgjobs.worker.run.stopping import interrupts
from django_pgjobs.worker.run.stopping.halts import Halted
from django_pgjobs.worker.run.stopping.trace_hooks import TraceHook
from tests.fixtures.workers import PATIENCE, wait_until
from tests.interruptions.generated import Handler, play


@pytest.fixture
def patient(monkeypatch):
    """Keep a busy machine from using up the time that cleanup code gets."""
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", PATIENCE)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(interrupts, "CLEANUP_WITHIN", 0.05)


def guarded(body):
    lines = "".join(f"    {line}\n" for line in body.splitlines())
    return f"entered[0] += 1\ntry:\n{lines}finally:\n    clean(0)"


def test_generated_handlers_run_each_cleanup_once(patient):
    assert list(play(15, seed=1)) == [[]] * 15


@pytest.mark.parametrize(
    "loop",
    [
        "for row in cycle(rows):\n    if row > 9:\n        x += 1",
        "while x >= 0:\n    x += 1",
        "while True:\n    pass",
        "while x >= 0:\n    continue",
        "with locks[0]:\n    for row in cycle(rows):\n        if row > 9:\n            x += 1",
    ],
)
def test_a_loop_without_calls_is_interrupted_inside_its_blocks(patient, loop):
    assert Handler(guarded(loop)).interrupt(JobTimeout) == []


@pytest.mark.parametrize(
    "loop",
    [
        "while x >= 0:\n    with semaphores[0]:\n        x += 1",
        # The first loop makes Python 3.11 fuse the comparison with its jump.
        "for row in range(99): pass\nwhile x >= 0:\n    x += 1",
    ],
)
def test_a_loop_whose_only_safe_point_is_its_jump_is_interrupted_there(patient, loop):
    assert Handler(guarded(loop)).interrupt(JobTimeout) == []


@pytest.mark.parametrize(
    "loop",
    [
        "while True:\n  with semaphores[0]:\n    try:\n      for _ in cycle(rows): x += 1\n"
        "    except:\n      x = 0",
        "while x >= 0:\n  try:\n    for _ in cycle(rows): x += 1\n  except:\n    continue",
        "while True:\n  with suppress(BaseException):\n    for _ in cycle(rows): x += 1",
    ],
)
def test_a_swallowed_halt_is_repeated_after_the_cleanup(patient, loop):
    assert Handler(guarded(loop)).interrupt(Halted) == []


def test_a_swallowed_halt_is_repeated_in_a_loop_whose_jump_needs_two_instructions(patient):
    long_body = "; ".join(["x = abs(x)"] * 50)
    loop = f"while True:\n  try:\n    {long_body}\n  except:\n    pass"

    assert Handler(guarded(loop)).interrupt(Halted) == []


def test_a_halt_that_two_blocks_swallow_is_repeated_outside_of_both(patient):
    inner = "try: x += 1\n    except BaseException as error: x = 0"

    assert Handler(f"while True:\n  try:\n    {inner}\n  except: pass").interrupt(Halted) == []


@pytest.mark.parametrize(
    ("kind", "cleanup"),
    [
        (JobTimeout, "while True:\n    x += 1"),
        (Halted, "while True:\n    try:\n      x = abs(x)\n    except:\n      pass"),
    ],
)
def test_cleanup_that_never_ends_is_interrupted(impatient, kind, cleanup):
    source = f"try:\n  x = 1\nfinally:\n  {cleanup}"

    assert Handler(guarded(source)).interrupt(kind) == []


@pytest.mark.parametrize("use", ["local.value", "local.value = 2", "del local.value"])
def test_a_timeout_during_the_wait_for_a_local_leaves_its_lock_free(patient, use):
    handler = Handler(f"local.value = 1\nready.wait()\n{use}\nwhile True:\n    x = abs(x)")
    local, ready, looks = Local(), threading.Barrier(2), []
    if (lock := vars(local).get("_lock")) is None:
        pytest.skip("this asgiref takes its lock in a with statement")
    handler.names.update(local=local, ready=ready)
    thread = handler.thread

    def is_wanted():
        looks.append(None)
        return True

    def is_in_local():
        return frames_of_thread(thread.ident)[0].f_globals["__name__"] == Local.__module__

    thread.start()
    wait_until(lambda: ready.n_waiting, "the handler has set the value")
    with lock:
        ready.wait()
        wait_until(is_in_local, "the handler waits for the lock")
        interrupt = interrupts.Interrupt(thread.ident, JobTimeout, threading.Lock(), is_wanted)
        sender = threading.Thread(target=interrupt.send, daemon=True)
        sender.start()
        wait_until(lambda: len(looks) > 2 or not sender.is_alive(), "the sender has looked")
    thread.join(PATIENCE)

    assert handler.ended_with is JobTimeout
    assert lock.acquire(blocking=False)


def test_handlers_that_take_turns_at_a_local_all_get_their_timeouts(patient):
    local = Local()
    handlers = [Handler("while True:\n    hasattr(local, 'value')") for _ in range(6)]
    for handler in handlers:
        handler.names["local"] = local
        handler.thread.start()

    for handler in handlers:
        assert handler.started.wait(PATIENCE)
        thread = handler.thread
        interrupts.Interrupt(thread.ident, JobTimeout, threading.Lock(), thread.is_alive).send()
        thread.join(PATIENCE)
        assert handler.ended_with is JobTimeout


@pytest.mark.parametrize(
    "loop",
    [
        "while True:\n    number_format(x)",
        "while True:\n    taken.acquire(timeout=0.01)\n    try: x += 1\n    finally: x = 0",
        "while not taken.acquire(timeout=0.01): pass\ntry: x += 1\nfinally: x = 0",
    ],
)
def test_a_handler_that_only_formats_or_waits_in_acquire_gets_its_timeout(patient, loop):
    handler = Handler(guarded(loop))
    handler.names.update(number_format=number_format, taken=threading.Lock())

    with handler.names["taken"]:
        assert handler.interrupt(JobTimeout) == []


def test_a_busy_handler_raises_its_own_timeout(patient, monkeypatch):
    monkeypatch.setattr(cpython, "_set_async_exception", lambda *args: None)

    assert Handler(guarded("while True:\n    x = abs(x)")).interrupt(JobTimeout) == []


@pytest.mark.skipif(sys.version_info < (3, 12), reason="needs a trace hook")
def test_without_the_gil_a_call_that_returns_as_it_is_interrupted_leaves_the_lock_free(
    impatient, monkeypatch
):
    handler = Handler("blocked.acquire()\nwhile True:\n    x = abs(x)")
    blocked, lock, thread = threading.Lock(), threading.Lock(), handler.thread
    handler.names["blocked"] = blocked
    set_exception = cpython._set_async_exception

    def is_in(function):
        return frames_of_thread(thread.ident)[0].f_code.co_name == function

    def set_late(*args):
        blocked.release()
        wait_until(lambda: is_in("raise_here"), "the handler has reached its trace hook")
        set_exception(*args)

    monkeypatch.setattr(cpython, "_set_async_exception", set_late)
    blocked.acquire()
    thread.start()
    assert handler.started.wait(PATIENCE)
    wait_until(lambda: is_in("handler"), "the handler waits")
    interrupts.Interrupt(thread.ident, JobTimeout, lock, thread.is_alive).send()
    thread.join(PATIENCE)

    assert handler.ended_with is JobTimeout
    assert not lock.locked()


@pytest.mark.skipif(sys.version_info < (3, 12), reason="needs sys.monitoring")
def test_setting_a_trace_hook_again_does_not_stop_all_threads(monkeypatch):
    rows, changes = (row for row in range(2)), []
    trace_hook = TraceHook(threading.get_ident(), lambda frame: None)
    trace_hook.set(own_frames(rows.gi_frame))
    monkeypatch.setattr(sys.monitoring, "set_local_events", lambda *args: changes.append(args))

    trace_hook.set(own_frames(rows.gi_frame))
    trace_hook.remove()

    assert changes == []


TRACED = """
import sys, threading, django
django.setup()
from django_pgjobs.worker.run.stopping.interrupts import Interrupt
blocked, started = threading.Lock(), threading.Event()
blocked.acquire()
def handler():
    try:
        started.set()
        blocked.acquire()
    except TimeoutError:
        print("interrupted")
thread = threading.Thread(target=handler)
thread.start()
started.wait()
sys.settrace(lambda *args: None)
Interrupt(thread.ident, TimeoutError, threading.Lock(), lambda: True).send()
blocked.release()
thread.join()
"""


@pytest.mark.slow
def test_a_traced_thread_goes_on_while_a_blocked_handler_has_yet_to_get_its_exception():
    printed = subprocess.check_output([sys.executable, "-c", TRACED], timeout=PATIENCE, text=True)

    assert printed == "interrupted\n"
