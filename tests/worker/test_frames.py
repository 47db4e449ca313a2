"""Reading the frames of another thread, with the GIL and without it."""

from __future__ import annotations

import subprocess
import sys
import threading

import pytest

from django_pgjobs.worker.frames import frames_of_thread, read_local, warn_of_unsafe_reads
from tests.fixtures.workers import PATIENCE, ROOT, wait_until

BUSY_THREAD = """
import gc, sys, threading, django
django.setup()
from django_pgjobs.worker import frames

turns = [0]
started = threading.Event()

def produce():
    while True:
        turns[0] += 1
        yield abs(1)

def consume(rows, depth):
    return consume(rows, depth - 1) if depth else next(rows)

def work():
    rows = produce()
    started.set()
    while True:
        consume(rows, 3)

def wait_for_a_turn():
    before = turns[0]
    while turns[0] == before:
        pass

thread = threading.Thread(target=work, daemon=True)
thread.start()
started.wait()
"""


def run_beside_a_busy_thread(program):
    """Return what a program prints. It has its own process, which a fault crashes or freezes."""
    command = [sys.executable, "-c", BUSY_THREAD + program]
    return subprocess.check_output(command, cwd=ROOT, text=True, timeout=PATIENCE).strip()


@pytest.mark.slow
def test_no_other_thread_runs_during_a_read():
    program = """
seen = frames._read_at_once(map(turns.__getitem__, [0] * 1_000_000))
wait_for_a_turn()
print(len(set(seen)))
"""
    assert run_beside_a_busy_thread(program) == "1"


@pytest.mark.slow
def test_an_audit_hook_that_allocates_and_raises_leaves_the_threads_running():
    program = """
def refuse(event, arguments):
    if event == "object.__getattr__" and arguments[1] == "f_code":
        garbage = [[] for _ in range(500_000)]
        raise PermissionError

sys.addaudithook(refuse)
try:
    frames.frames_of_thread(thread.ident)
except PermissionError:
    wait_for_a_turn()
    print("collecting" if gc.isenabled() else "paused")
"""
    assert run_beside_a_busy_thread(program) == "collecting"


def test_a_copy_keeps_the_position_at_which_the_thread_waited():
    def wait_for(lock):
        lock.acquire()
        lock.release()

    lock = threading.Lock()
    thread = threading.Thread(target=wait_for, args=[lock])
    line = wait_for.__code__.co_firstlineno + 1
    with lock:
        thread.start()
        wait_until(lambda: frames_of_thread(thread.ident)[0].f_lineno == line, "the thread waits")
        frame, caller, *_ = frames_of_thread(thread.ident)
        assert read_local(frame, "lock") is lock
    thread.join()

    assert (frame.f_code, frame.f_lineno) == (wait_for.__code__, line)
    assert caller.f_code.co_qualname == "Thread.run"


@pytest.mark.parametrize("ident", [None, 1])
def test_a_thread_that_is_not_running_has_no_frames(ident):
    assert frames_of_thread(ident) == []


def test_a_stack_is_read_again_if_a_generator_has_yielded_meanwhile(monkeypatch):
    rows = (row for row in range(2))
    next(rows)
    looks = iter([rows.gi_frame, sys._getframe()])
    current_frames = sys._current_frames
    monkeypatch.setattr(sys, "_current_frames", lambda: current_frames() | {1: next(looks)})

    assert frames_of_thread(1)[0].live is sys._getframe()


def test_a_thread_reads_its_own_stack_without_pausing_the_others(monkeypatch):
    monkeypatch.delattr(sys, "_current_frames")

    assert frames_of_thread(threading.get_ident())[0].live is sys._getframe()


@pytest.mark.parametrize(
    ("is_free_threaded", "can_pause", "warnings"),
    [(True, False, 1), (True, True, 0), (False, False, 0)],
)
def test_a_missing_pause_is_a_warning(monkeypatch, caplog, is_free_threaded, can_pause, warnings):
    with monkeypatch.context() as patch:
        patch.setattr("django_pgjobs.worker.frames.IS_FREE_THREADED", is_free_threaded)
        patch.setattr("django_pgjobs.worker.frames._PAUSES_THREADS", can_pause)
        warn_of_unsafe_reads.__wrapped__()

    assert len(caplog.records) == warnings
