"""Django's own tests of its tasks framework, run against our backend."""

from __future__ import annotations

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import django
import pytest
from django.db import connections
from django.test import override_settings

from django_pgjobs.backend import PgJobsBackend
from django_pgjobs.backend.results import find_result
from django_pgjobs.models import ActiveJob
from tests.fixtures.database import empty_tables
from tests.fixtures.workers import wait_until
from tools.upstream_tests import FetchError, find_tests

if django.VERSION < (6, 0):
    pytest.skip("Django has tasks since 6.0.", allow_module_level=True)

try:
    # Alone on the path: one of the tests asks for the path of a module.
    sys.path.insert(0, str(find_tests("Django", "tests/tasks")))
except FetchError as error:
    if "CI" in os.environ:
        raise
    pytest.skip(str(error), allow_module_level=True)

from tasks import test_dummy_backend, test_immediate_backend, test_tasks


@pytest.fixture(autouse=True)
def leave_no_jobs(tables, conninfo):
    """Django's classes are SimpleTestCases, which lack the teardown that ``tables`` relies on."""
    yield
    empty_tables(conninfo)


class ListingBackend(PgJobsBackend):
    """Our backend, plus the extras that Django's tests expect of ``DummyBackend``."""

    @property
    def results(self):
        """Every result there is."""
        ids = in_a_thread(lambda: list(ActiveJob.objects.order_by("id").values_list("id")))
        return [in_a_thread(partial(find_result, job_id)) for (job_id,) in ids]

    def clear(self):
        """Do nothing: each test begins with empty tables."""

    def get_result(self, result_id):
        """Some tests call this in an event loop, where Django's ORM can't be used."""
        return in_a_thread(lambda: super(ListingBackend, self).get_result(result_id))


class WaitingBackend(ListingBackend):
    """Our backend, returning finished results as ``ImmediateBackend`` does."""

    def enqueue(self, task, args, kwargs):
        """Return the result when a worker has run the task."""
        enqueued = super().enqueue(task, args, kwargs)

        def find():
            result = self.get_result(enqueued.id)
            return result if result.is_finished else None

        return wait_until(find, f"task {enqueued.id} finishes")


def in_a_thread(function):
    """Return what a function returns in a thread that has a connection of its own."""

    def call():
        try:
            return function()
        finally:
            connections.close_all()

    with ThreadPoolExecutor(max_workers=1) as pool:
        return pool.submit(call).result()


LISTING = f"{__name__}.ListingBackend"

NAMES_DUMMY = "It asks for the class DummyBackend."
CHANGES_DUMMY = "It changes a result in the memory of a DummyBackend."


def left_out(reason):
    """Return a placeholder for a test that only another backend can pass."""

    def test(self):
        pytest.skip(reason)

    return test


@override_settings(
    TASKS={
        **test_tasks.TaskTestCase._overridden_settings["TASKS"],
        "default": {"BACKEND": LISTING, "QUEUES": ["default", "queue_1"]},
    }
)
class TestTasks(test_tasks.TaskTestCase):
    """What a task is, and how it is enqueued."""

    databases = ("default",)

    test_using_correct_backend = left_out(NAMES_DUMMY)
    test_get_backend = left_out(NAMES_DUMMY)


@override_settings(TASKS={"default": {"BACKEND": LISTING, "QUEUES": []}})
class TestEnqueued(test_dummy_backend.DummyBackendTestCase):
    """Tasks that are enqueued but not run."""

    databases = ("default",)

    test_using_correct_backend = left_out(NAMES_DUMMY)
    test_refresh_result = left_out(CHANGES_DUMMY)
    test_refresh_result_async = left_out(CHANGES_DUMMY)
    test_clear = left_out("It asks for the method clear of a DummyBackend.")


NAMES_IMMEDIATE = "It asks for the class ImmediateBackend."
CAN_MORE = "It asks for something that ImmediateBackend cannot do."


@pytest.mark.usefixtures("worker")
@override_settings(
    TASKS={
        "default": {
            "BACKEND": f"{__name__}.WaitingBackend",
            "QUEUES": [],
            "OPTIONS": {"max_attempts": 1},
        }
    }
)
class TestRun(test_immediate_backend.ImmediateBackendTestCase):
    """Tasks that a worker has run."""

    databases = ("default",)

    test_using_correct_backend = left_out(NAMES_IMMEDIATE)
    test_cannot_get_result = left_out(CAN_MORE)
    test_cannot_refresh_result = left_out(CAN_MORE)
    test_cannot_pass_run_after = left_out(CAN_MORE)
    test_throws_keyboard_interrupt = left_out("Nobody interrupts a worker from within a task.")
