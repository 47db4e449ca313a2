"""Slots that keep their database connection, and handlers that use it."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from django.db import connection, transaction
from django.db.backends.signals import connection_created

from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.worker.run.connections.cleanup import QueryMonitor, close_connections
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.worker.attempts import attempt_of
from tests.worker.event_loop import Loop
from tests.worker.running import run_attempt


@pytest.fixture
def configure(tables, monkeypatch):
    """Keep and monitor connections. Return a function that changes the database's settings."""

    def configure(**values):
        for key, value in values.items():
            monkeypatch.setitem(connection.settings_dict, key, value)

    connection.close()
    configure(CONN_MAX_AGE=600)
    monitor = QueryMonitor(comments=False)
    connection_created.connect(monitor._watch)
    yield configure
    connection_created.disconnect(monitor._watch)
    with suppress(ValueError):
        connection.execute_wrappers.remove(monitor.execute)
    connection.close_pool()
    monkeypatch.undo()


def start_thread(stack):
    watch = DeadlineWatch()
    stack.callback(watch.stop)
    executor = stack.enter_context(ThreadPoolExecutor(1))
    stack.callback(executor.submit, close_connections)

    def run(function):
        registry = Registry()
        registry.add(JobDefinition(name="tests.job", function=function))
        return executor.submit(run_attempt, attempt_of(), registry, watch).result()

    return run


def start_loop(stack):
    loop, functions = Loop(threads=1), []
    stack.callback(loop.pool.stop)

    async def handler():
        return await sync_to_async(functions.pop())()

    def run(function):
        functions.append(function)
        return loop.run(handler)[0]

    return run


def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0] if cursor.description else None


def session():
    return query("SELECT pg_backend_pid()")


def become_read_only():
    """Do what a failover does, unseen by the monitor."""
    connection.ensure_connection()
    connection.connection.execute("SET default_transaction_read_only = on")


def write():
    # The rollback makes Django forget the error.
    with transaction.atomic():
        Group.objects.filter(name="none").update(name="other")
