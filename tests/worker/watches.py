"""Deadline watches, with and without a thread."""

from __future__ import annotations

from concurrent.futures import wait
from contextlib import contextmanager
from time import monotonic

import pytest

from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from django_pgjobs.worker.run.stopping.trace_hooks import _trace_hooks
from django_pgjobs.worker.watchdog import running_in_threads
from tests.fixtures.workers import PATIENCE, wait_until


@pytest.fixture
def watch():
    watch = DeadlineWatch()
    hooks_before = _trace_hooks.copy()
    yield watch
    # An alarm that has yet to ring may remove a trace hook, which later tests would inherit.
    wait_until(lambda: _trace_hooks <= hooks_before, "the trace hooks are removed")
    watch.stop()


@contextmanager
def settled():
    """Wait for the calls that the block passes to ``run_in_thread``."""
    before = running_in_threads.copy()
    yield
    wait(running_in_threads.copy() - before, PATIENCE)


class ManualWatch(DeadlineWatch):
    """A watch without a thread, whose alarms ring only when the test says so."""

    def add(self, at, deadline):
        self._pending[deadline] = at

    def ring(self, *, within):
        for deadline, at in self._pending.copy().items():
            if at <= monotonic() + within.total_seconds():
                self._pending.pop(deadline, None)
                with settled():
                    deadline.expire()
