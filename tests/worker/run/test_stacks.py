"""Reading the stack of a thread that keeps running."""

from __future__ import annotations

import faulthandler
import subprocess
import sys

import pytest

from django_pgjobs.worker.run.stacks import Snapshot, parse_dump
from tests.fixtures.workers import ROOT

# Each allocation starts a collection, which lets the other thread run, as a finalizer can.
PROGRAM = """
import gc, sys, threading, time, django
django.setup()
from django_pgjobs.worker.run.stopping.programs import _waits_for
from django_pgjobs.worker.run.stacks import is_inside
from django_pgjobs.worker.frames import stack_of_thread

def narrow(depth):
    return narrow(depth - 1) if depth else time.sleep(0)

def wide(depth, a="a", b="b", c="c", d="d", e="e", f="f", g="g"):
    return wide(depth - 1) if depth else time.sleep(0)

def work():
    while True:
        narrow(10), wide(10)

def switch_threads(phase, info):
    if phase == "start" and threading.current_thread() is not thread:
        time.sleep(0.00001)

thread = threading.Thread(target=work, daemon=True)
thread.start()
while not is_inside(thread.ident, work.__code__):
    pass
gc.freeze()
gc.callbacks.append(switch_threads)
gc.set_threshold(1)
for _ in range(50):
    assert is_inside(thread.ident, work.__code__)
    assert not _waits_for(thread.ident, None)
    assert "in work" in stack_of_thread(thread.ident)
gc.callbacks.clear()
print("collecting" if gc.isenabled() else "paused")
"""


@pytest.mark.slow
def test_a_garbage_collection_does_not_corrupt_the_stack_that_is_being_read():
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], cwd=ROOT, capture_output=True, text=True, check=False
    )

    assert (done.returncode, done.stdout) == (0, "collecting\n"), done.stderr


def test_the_latest_dump_of_a_process_reads_like_a_traceback(tmp_path):
    def earlier(file):
        faulthandler.dump_traceback(file, all_threads=False)

    def latest(file):
        faulthandler.dump_traceback(file, all_threads=False)

    with (tmp_path / "dump").open("w") as file:
        earlier(file)
        latest(file)

    stack = Snapshot(parse_dump((tmp_path / "dump").read_text())).stack
    assert "in earlier" not in stack
    assert stack.splitlines()[-2].endswith("in latest")
