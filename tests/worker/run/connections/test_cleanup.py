"""A thread's connections are reset after each handler, whenever the thread connected."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection
from django.db.backends.signals import connection_created
from factory.django import mute_signals

from django_pgjobs.worker.run.connections.cleanup import clean_connections, close_connections


@pytest.fixture
def in_new_thread(tables):
    """Return a function that calls another one in a thread that has never had a connection."""
    with ThreadPoolExecutor(max_workers=1) as executor:
        yield lambda function: executor.submit(function).result()
        executor.submit(close_connections).result()


def leave_transaction_open():
    """Start a transaction and leave it open, as a careless handler would."""
    connection.set_autocommit(False)
    assert connection.in_atomic_block or not connection.autocommit


def is_clean():
    """Return whether the thread's connection is clean."""
    return connection.connection is None or connection.autocommit


def test_a_thread_that_first_connects_in_a_later_job_is_cleaned(in_new_thread):
    def run_two_jobs():
        clean_connections()
        leave_transaction_open()
        clean_connections()
        return is_clean()

    assert in_new_thread(run_two_jobs)


def test_a_thread_that_connected_before_the_import_is_cleaned(in_new_thread):
    def run_a_job():
        with mute_signals(connection_created):
            leave_transaction_open()
        clean_connections()
        return is_clean()

    assert in_new_thread(run_a_job)
