"""JobTimeout is raised inside the block or not at all."""

from __future__ import annotations

import gc
import logging
import sys
import threading
import weakref
from contextlib import contextmanager
from functools import partial
from time import monotonic
from types import SimpleNamespace
from unittest import mock

import pytest
import sentry_sdk
from django.template import Context, Template
from sentry_sdk.tracing_utils import record_sql_queries

from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.worker.run.stopping.deadlines import Alarm, Deadline
from tests.worker.watches import settled, watch

pytestmark = pytest.mark.quick

__all__ = ["watch"]


def spin(rounds: int = 3_000_000_000) -> None:
    """Spin until interrupted, or for about half a minute on a fast machine."""
    for _ in range(rounds):
        pass


def test_a_block_that_runs_too_long_is_interrupted(watch):
    with pytest.raises(JobTimeout), Deadline(watch, 0.01):
        spin()


class Spinning:
    """Spins when it is thrown away."""

    def __del__(self):
        spin()


@pytest.fixture
def spinning_collector():
    """Have the garbage collector spin when the test calls it."""

    def callback(phase, info):
        spin()

    # The timeout could arrive in a destructor of another test's garbage, and wait for the handler.
    gc.collect()
    gc.callbacks.append(callback)
    yield
    gc.callbacks.remove(callback)


def test_a_timeout_lost_in_a_destructor_is_raised_again(watch):
    def handler():
        Spinning()
        spin()

    with pytest.raises(JobTimeout), Deadline(watch, 0.01):
        handler()


BACKING_OFF = """
class Finalized(int):
    def __del__(self):
        seen.append("finalized")

def back_off(sleep):
    sleep(Finalized(1))
    seen.append("tried again")
"""


def test_a_library_does_not_go_on_if_a_finalizer_after_its_sleep_loses_the_timeout(watch):
    library = {"__file__": "/venv/site-packages/library.py", "seen": []}
    exec(BACKING_OFF, library)  # noqa: S102
    asleep = threading.Lock()
    asleep.acquire()

    @contextmanager
    def waking_afterward(thread_id):
        yield
        if asleep.locked():
            asleep.release()

    with pytest.raises(JobTimeout), Deadline(watch, 0.01, around=waking_afterward):
        library["back_off"](asleep.acquire)

    assert library["seen"] == []


def test_a_lost_timeout_leaves_the_code_that_catches_it_alone(watch):
    steps = []

    @contextmanager
    def killing_programs(thread_id):
        steps.append("kill")
        yield

    with Deadline(watch, 0.01, around=killing_programs), settled():
        try:
            Spinning()
            spin()
        except JobTimeout:
            steps.append("caught")
        wait_for_alarms(watch)

    assert steps[-1] == "caught"


def test_a_timeout_lost_in_the_garbage_collector_is_raised_again(watch, spinning_collector):
    def handler():
        gc.collect()
        spin()

    with pytest.raises(JobTimeout), Deadline(watch, 0.01):
        handler()


def call_in_sentry(function):
    cursor = SimpleNamespace(mogrify=lambda sql: function())
    # Sentry 1 takes its hub first.
    hub = [sentry_sdk.Hub.current] if sentry_sdk.VERSION.startswith("1.") else []
    with record_sql_queries(*hub, cursor, "SELECT 1", None, "format", executemany=False):
        pass


def call_in_log_record(function):
    with mock.patch("multiprocessing.current_process", function):
        logging.makeLogRecord({})


def call_in_condition(function):
    Template("{% if total > 0 and paid %}{% endif %}").render(Context({"total": function}))


def time_out(watch, deadline):
    watch.add(monotonic(), deadline)
    spin()


def wait_for_alarms(watch):
    """Give a timeout that is raised again the time to arrive."""
    is_later = threading.Event()
    with settled():
        watch.add(monotonic() + 0.1, Alarm(is_later.set))
        is_later.wait()


@pytest.mark.parametrize("call_in", [call_in_sentry, call_in_log_record, call_in_condition])
def test_a_timeout_that_a_library_swallows_is_raised_before_the_next_statement(watch, call_in):
    def handler(deadline):
        call_in(lambda: time_out(watch, deadline))
        pytest.fail("The handler went on.")

    with pytest.raises(JobTimeout), Deadline(watch, 3600.0) as deadline:
        handler(deadline)


def test_a_swallowed_timeout_does_not_wait_for_cleanup_code_again(watch, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.run.stopping.interrupts.CLEANUP_WITHIN", 0.1)

    def handler(deadline):
        try:
            int("")
        except ValueError:
            call_in_condition(lambda: time_out(watch, deadline))
            pytest.fail("The handler went on.")

    with pytest.raises(JobTimeout), Deadline(watch, 3600.0) as deadline:
        handler(deadline)


def test_a_debugger_gets_its_thread_back_after_a_swallowed_timeout(watch):
    threads = set()

    def debugger(frame, event, argument):
        threads.add(threading.get_ident())

    previous = sys.gettrace()
    sys.settrace(debugger)
    try:
        with pytest.raises(JobTimeout), Deadline(watch, 3600.0) as deadline:
            call_in_condition(lambda: time_out(watch, deadline))
        assert sys.gettrace() is debugger
    finally:
        sys.settrace(previous)
    wait_for_alarms(watch)

    assert threads == {threading.get_ident()}


def test_a_timeout_that_passes_through_such_a_library_is_raised_once(watch):
    is_caught = False
    with Deadline(watch, 3600.0) as deadline:
        try:
            Template("{{ total }}").render(Context({"total": lambda: time_out(watch, deadline)}))
        except JobTimeout:
            is_caught = True
        wait_for_alarms(watch)

    assert is_caught


def test_a_caught_timeout_that_is_freed_in_such_a_library_is_not_raised_again(watch):
    errors = []
    with Deadline(watch, 3600.0) as deadline:
        try:
            time_out(watch, deadline)
        except JobTimeout as error:
            errors.append(error)
        call_in_condition(errors.clear)
        wait_for_alarms(watch)

    assert not errors


def test_a_block_that_ends_in_time_is_left_alone(watch):
    with Deadline(watch, 60.0) as deadline:
        pass

    assert not deadline.has_expired


def test_a_deadline_that_passes_after_the_block_raises_nothing(watch):
    with Deadline(watch, 60.0) as deadline:
        pass

    deadline.expire()

    spin(1000)
    assert not deadline.has_expired


def test_a_timeout_that_is_on_its_way_when_the_block_ends_is_dropped(watch):
    has_ended, was_sent = threading.Event(), threading.Event()

    @contextmanager
    def after_the_block(thread_id):
        has_ended.wait(60)
        yield
        was_sent.set()

    with Deadline(watch, 60.0, around=after_the_block) as deadline:
        deadline.expire()
    has_ended.set()

    assert was_sent.wait(60)


def test_finished_blocks_are_not_kept_in_memory_until_their_deadline(watch):
    class Argument:
        pass

    kept = []
    for _ in range(5_000):
        argument = Argument()
        kept.append(weakref.ref(argument))
        with Deadline(watch, 3600.0, is_wanted=partial(print, argument)):
            pass
    del argument

    assert sum(reference() is not None for reference in kept) <= 101


def test_a_deadline_passes_among_many_others(watch):
    def drop_many_and_spin():
        for _ in range(3_000):
            watch.drop(ended := Deadline(watch, 3600.0))
            watch.add(monotonic() + 3600, ended)
        spin()

    with pytest.raises(JobTimeout), Deadline(watch, 0.5):
        drop_many_and_spin()


def test_no_deadline_means_no_thread(watch):
    before = threading.active_count()

    with Deadline(watch, None):
        pass

    assert threading.active_count() == before


def test_deadlines_pass_in_their_own_order(watch):
    with Deadline(watch, 60.0), pytest.raises(JobTimeout), Deadline(watch, 0.01):
        spin()


def test_a_handler_may_catch_its_timeout(watch):
    cleaned = False
    with Deadline(watch, 0.01):
        try:
            spin()
        except JobTimeout:
            cleaned = True

    spin(1000)
    assert cleaned


def test_a_timeout_during_the_wait_for_a_lock_does_not_leave_it_held(watch):
    lock = threading.Lock()
    lock.acquire()
    watch.add(monotonic() + 0.3, Alarm(lock.release))

    with pytest.raises(JobTimeout), Deadline(watch, 0.05), lock:
        spin()

    assert lock.acquire(timeout=10)
