"""Detection of threads that hang."""

from __future__ import annotations

import threading
from datetime import timedelta

import pytest

from django_pgjobs.worker.frames import stack_of_thread
from django_pgjobs.worker.watchdog import CHECK_EVERY, StallDetector

#: Checks for which a thread may make no progress.
LIMIT = 3


@pytest.fixture
def progress():
    """Return the progress that the detector sees, to be set."""
    return [0]


@pytest.fixture
def detector(progress):
    limit = timedelta(seconds=LIMIT * CHECK_EVERY)
    return StallDetector(threading.current_thread(), lambda: progress[0], limit)


def test_a_thread_that_makes_progress_has_not_stalled(detector, progress):
    for progress[0] in range(10):
        assert not detector.has_stalled()


def test_a_thread_that_waits_for_work_has_not_stalled(detector, progress):
    progress[0] = None

    assert not any(detector.has_stalled() for _ in range(10))


def test_a_thread_without_progress_beyond_the_limit_has_stalled(detector, progress):
    seen = [detector.has_stalled() for _ in range(LIMIT + 2)]

    assert seen == [False] * (LIMIT + 1) + [True]
    progress[0] += 1
    assert [detector.has_stalled() for _ in seen] == seen


def test_the_stack_of_a_thread_shows_where_it_is():
    stack = stack_of_thread(threading.get_ident())

    assert "test_the_stack_of_a_thread_shows_where_it_is" in stack
