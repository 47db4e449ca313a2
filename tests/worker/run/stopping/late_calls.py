"""A stand-in for an installed library, and a handler that times out in one of its calls."""

from __future__ import annotations

import threading
from contextlib import suppress
from types import ModuleType

import pytest

from django_pgjobs import Snooze
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.worker.run.stopping import interrupts
from django_pgjobs.worker.run.stopping.halts import Haltable
from tests.fixtures.workers import PATIENCE, wait_until

LIBRARY = """
errors = []

def request(error=None):
    try:
        answer.acquire()
        seen.append("answered")
        if error:
            raise error
    except Exception as caught:
        if caught is not error:
            seen.append("mistaken")
        raise
    return "response"

def pages():
    request()
    yield from ()

class Session:
    def __enter__(self):
        return request()
    def __exit__(self, *error):
        seen.append("closed")

def poll():
    while not answer.acquire(timeout=0.01):
        pass

def compute(depth=100):
    return depth and compute(depth - 1) + compute(depth - 1)

def retry():
    answer.acquire(timeout=0.4)
    seen.append("request")
    retry()

def resend(tries=2):
    answer.acquire()
    seen.append("request")
    if tries > 1:
        resend(tries - 1)

class Client:
    def send(self, tries=2):
        answer.acquire()
        seen.append("request")
        if tries > 1:
            return self.send(tries - 1)
        seen.append("finished")

    def send_after_error(self):
        try:
            request(ConnectionError())
        except ConnectionError:
            return self.send_after_error()

def fetch(is_late, wait):
    return wait() if is_late else "response"

def deliver(callback):
    return next(map(callback, iter(answer.acquire, None)))

def send_all():
    for _ in range(2):
        answer.acquire()
        seen.append("request")

def upload(file, is_running):
    is_running.set()
    seen.append(file.read())

def back_off():
    sleep = answer.acquire
    sleep()
    seen.append("tried again")

def keep_error(call):
    try:
        call()
    except Exception as error:
        errors.append(error)
        return "invalid"

def wrap_error(call):
    try:
        call()
    except Exception as error:
        raise ValueError("invalid") from error

def clean_up(call, callback):
    try:
        call()
    finally:
        callback()

def expect_timeout():
    try:
        request()
    except JobTimeout:
        seen.append("handled")
"""


class Run:
    """Interrupts a handler while it waits for an answer, which comes afterward."""

    def __init__(self):
        self.seen, self.ended_with = [], None
        self.answer = threading.Lock()
        self.answer.acquire()
        self.names = {"answer": self.answer, "seen": self.seen, "JobTimeout": JobTimeout}
        self.library = ModuleType("library")
        vars(self.library).update(self.names, __file__="/venv/site-packages/library.py")
        exec(LIBRARY, vars(self.library))  # noqa: S102

    def __call__(self, source, *, kind=JobTimeout, before_answer=None, is_endless=False):
        names = self.names | {"library": self.library, "Snooze": Snooze, "suppress": suppress}
        exec("def handler():\n  " + source.replace("\n", "\n  "), names)  # noqa: S102
        other_threads = threading.enumerate()
        thread = threading.Thread(target=self.handle, args=[names["handler"]], daemon=True)
        thread.start()
        wait_until(lambda: self.has_arrived(thread), "the handler is in its long call")
        looks = []

        def is_wanted():
            looks.append(None)
            return thread.is_alive()

        interrupt = interrupts.Interrupt(thread.ident, kind, threading.Lock(), is_wanted)
        sender = threading.Thread(target=interrupt.send, daemon=True)
        sender.start()
        if not is_endless:
            wait_until(lambda: len(looks) > 4 or not sender.is_alive(), "the sender has looked")
            if before_answer:
                before_answer(thread.ident)
            self.answer.release()
        thread.join(PATIENCE)
        sender.join(PATIENCE)
        # Wait for the thread of a second interrupt. Without the GIL, it would be freed in the next
        # test's handler, whose exception a weak reference's callback would then swallow.
        for started in set(threading.enumerate()).difference(other_threads):
            started.join(PATIENCE)
        return self.seen

    def has_arrived(self, thread):
        frame = interrupts.frames_of_thread(thread.ident)[0]
        waits = "acquire" in frame.f_code.co_names and interrupts.safe_points.is_in_call(frame)
        return "seen" in frame.f_globals and (waits or frame.f_code.co_name == "compute")

    def handle(self, handler):
        try:
            with Haltable(None):
                handler()
        except BaseException as error:
            self.ended_with = error


@pytest.fixture
def run():
    return Run()


@pytest.fixture
def short_patience(settings, monkeypatch):
    """Make the handler's wait count as a long one."""
    settings.PGJOBS = settings.PGJOBS | {"TIMEOUT_GRACE": 0.1}
    # On a busy machine, one look that finds the call after its wait would use up its time.
    monkeypatch.setattr(interrupts.LibraryCall, "is_overdue", lambda call: False)


def catching(statement):
    return f"try:\n  {statement}\nexcept JobTimeout:\n  seen.append('caught')"
