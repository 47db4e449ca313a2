"""With other internals of psycopg, optimizations turn off, and nothing runs without timeouts."""

from __future__ import annotations

from contextlib import closing

import psycopg
import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.management import CommandError
from django.db import connections

from django_pgjobs.adapters.psycopg import PIPELINES, REUSE, TIMEOUTS
from django_pgjobs.management.preflight import wait_for_schema
from django_pgjobs.store.connections.sessions import connect
from django_pgjobs.store.connections.stateless import execute_together
from django_pgjobs.worker.run.connections import reuse as connection_reuse
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch

pytestmark = pytest.mark.quick


def test_the_installed_version_is_as_assumed():
    assert [one.problem for one in (TIMEOUTS, REUSE, PIPELINES)] == [None] * 3


@pytest.mark.parametrize(
    ("name", "changed"),
    [
        ("psycopg.Cursor.execute", lambda self, query: self),
        ("psycopg.Connection.wait", lambda self, gen, interval=None: None),
        ("psycopg.Connection.__init__", lambda self: None),
    ],
    ids=["bypasses wait", "never polls", "takes no session"],
)
def test_nothing_starts_without_response_timeouts(tables, probe_again, name, changed):
    probe_again(TIMEOUTS)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(name, changed)

        with pytest.raises(CommandError, match="internals of psycopg"):
            wait_for_schema("default", is_stopped=lambda: False)
        with pytest.raises(ImproperlyConfigured, match="internals of psycopg"):
            connect("default", "pgjobs test")


@pytest.mark.parametrize("name", ["psycopg.waiting.Ready", "psycopg.errors.error_from_result"])
def test_pipelining_turns_off_with_one_warning(tables, probe_again, monkeypatch, caplog, name):
    probe_again(PIPELINES)
    monkeypatch.delattr(name)

    with connect("default", "pgjobs test") as session:
        for _ in range(2):
            assert execute_together(session, [("SELECT 1", {})] * 2) == [[(1,)]] * 2

    assert not session.pipelined
    assert caplog.messages == [PIPELINES.problem]


@pytest.mark.parametrize("has_changed", [False, True])
def test_reuse_turns_off_with_a_warning(db, probe_again, request, caplog, has_changed):
    probe_again(REUSE)
    watch = DeadlineWatch()
    request.addfinalizer(watch.stop)
    request.addfinalizer(connection_reuse.stop_reusing_sessions)
    with pytest.MonkeyPatch.context() as patch:
        if has_changed:
            patch.setattr(psycopg.Connection, "adapters", psycopg.adapters)
        connection_reuse.start_reusing_sessions(watch)

    with closing(connections["default"].copy()) as wrapper:
        wrapper.settings_dict["CONN_MAX_AGE"] = 0
        connection_reuse.install_driver(wrapper)
        wrapper.connect()

        assert connection_reuse.keep_session(wrapper) is not has_changed
    assert ("REUSE_CONNECTIONS" in caplog.text) is has_changed


def test_a_tracing_library_is_no_reason_to_refuse(probe_again):
    probe_again(TIMEOUTS)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(psycopg.Cursor, "execute", lambda self, query: self.connection.info.host)

        assert TIMEOUTS.problem is None
