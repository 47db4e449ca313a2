"""A handler's connection that stops answering is given up, and one that is only slow is not."""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack

import psycopg
import pytest
from django.db import OperationalError, connections, transaction
from django.db.backends.signals import connection_created

from django_pgjobs.handler.context import set_running_job
from django_pgjobs.models.steps import JobStep
from django_pgjobs.worker.run.connections.cleanup import QueryMonitor
from tests import factories
from tests.app.jobs import noop
from tests.fixtures.workers import wait_until
from tests.worker.isolation import Running, effects
from tests.worker.slots import query


class Unreliable(Running):
    """An attempt whose connection can be lost without either end being told."""

    def __init__(self, connection, stack):
        super().__init__(connection)
        self.stack = stack

    def silence(self):
        """Swap the socket for one that leads nowhere. Return the one that leads to the server."""
        connections["default"].ensure_connection()
        number = connections["default"].connection.fileno()
        real = self.stack.enter_context(socket.socket(fileno=os.dup(number)))
        near, self.far = map(self.stack.enter_context, socket.socketpair())
        near.setblocking(False)
        os.dup2(near.fileno(), number)
        return real

    def forget(self):
        self.silence().close()

    def reset(self):
        self.silence()
        self.far.close()

    def select(self):
        query("SELECT 1")

    def lose_response(self, statement):
        """Lose the connection once ``statement`` and its transaction have been committed."""
        pending = [statement]

        def execute(execute, sql, params, many, context):
            result = execute(sql, params, many, context)
            if pending and statement in sql:
                pending.clear()
                context["connection"].connection.commit()
                self.reset()
                self.select()
            return result

        return connections["default"].execute_wrapper(execute)


@pytest.fixture(params=["direct", pytest.param("pooled", marks=pytest.mark.exhaustive)])
def running(request, connection, settings):
    factories.pending_job()
    is_direct = request.param == "direct"
    settings.PGJOBS = {"STATEMENT_TIMEOUT": 1, "LISTEN": is_direct}
    connections["default"].close()
    usual, wrapper = connections["default"], connections["default"].copy()
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        if not is_direct:
            pooler = stack.enter_context(request.getfixturevalue("pooler")(4))
            address = psycopg.conninfo.conninfo_to_dict(pooler.url(connection.info.dbname))
            for values in (wrapper.settings_dict, connections.settings["default"]):
                patch.setitem(values, "HOST", address["host"])
                patch.setitem(values, "PORT", address["port"])
        connections["default"] = wrapper
        monitor = QueryMonitor(comments=request.param == "pooled")
        connection_created.connect(monitor._watch)
        running = Unreliable(connection, stack)
        set_running_job(running.context)
        yield running
        set_running_job(None)
        connection_created.disconnect(monitor._watch)
        wrapper.close()
        connections["default"] = usual


def has_orphan(connection):
    return connection.execute(
        "SELECT FROM pg_stat_activity "
        "WHERE datname = current_database() AND state = 'idle in transaction'"
    ).rowcount


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "events"),
    [
        ("job", ["silence"]),
        ("job", ["silence", "select"]),
        ("job", ["reset"]),
        ("step", ["forget"]),
        ("checkpoint", ["silence"]),
    ],
)
def test_a_lost_transaction_ends_and_releases_its_locks(running, connection, kind, events):
    with pytest.raises(OperationalError):
        getattr(running, kind)(*events)

    wait_until(lambda: not has_orphan(connection), "the end of the orphaned session")
    assert effects() == 0


@pytest.mark.slow
@pytest.mark.parametrize("running", ["pooled without comments"], indirect=True)
def test_an_orphan_behind_a_pooler_is_found_without_comments(running, connection):
    with pytest.raises(OperationalError):
        running.job("silence")

    wait_until(lambda: not has_orphan(connection), "the end of the orphaned session")


@pytest.mark.slow
def test_a_commit_without_a_response_ends(running):
    def write():
        with transaction.atomic():
            running.work("silence")

    with pytest.raises(OperationalError, match="not responded"):
        write()


@pytest.mark.slow
def test_an_enqueue_without_a_response_ends(running):
    running.silence()

    with pytest.raises(OperationalError, match="not responded"):
        noop.enqueue()


@pytest.mark.slow
def test_a_slow_query_is_not_interrupted(running):
    result = running.context.step("slow", lambda: query("SELECT 7, pg_sleep(2.3)"), atomic=True)

    assert result == 7


def test_the_server_ends_the_transaction_of_a_worker_that_freezes_before_its_commit(running):
    timeouts = []

    def execute(execute, sql, params, many, context):
        result = execute(sql, params, many, context)
        if "complete_jobs" in sql:
            timeouts.append(query("SHOW idle_in_transaction_session_timeout"))
        return result

    with connections["default"].execute_wrapper(execute):
        running.job()

    assert [*timeouts, query("SHOW idle_in_transaction_session_timeout")] == ["1min", "0"]


@pytest.mark.slow
@pytest.mark.parametrize("event", ["forget", "reset"])
def test_a_finished_step_is_recorded_on_a_new_connection(running, event):
    running.context.step("pay", lambda: running.work(event))

    assert (JobStep.objects.count(), effects()) == (1, 1)


def test_a_handler_that_has_lost_its_session_state_stops_after_the_step_is_recorded(running):
    query("SELECT pg_advisory_lock(1)")

    with pytest.raises(OperationalError):
        running.context.step("pay", lambda: running.work("reset"))

    assert JobStep.objects.count() == 1


@pytest.mark.parametrize("atomic", [True, False])
def test_a_step_whose_commit_gets_no_response_returns_its_result(running, atomic):
    with running.lose_response("save_step"):
        result = running.context.step("pay", running.work, atomic=atomic)

    assert (result, effects()) == ("read committed", 1)


def test_a_wait_continues_on_a_new_connection(running):
    with running.lose_response("begin_wait"):
        assert not running.context.receive("answer", timeout=0).arrived
