"""Settings of the server, the database or the role that must not affect us."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.core.management.base import CommandError
from django.db import connections
from django.db.models import Max, Subquery

from django_pgjobs.migrations._sql import make_tables
from django_pgjobs.models import QueueConfig
from django_pgjobs.store.connections.sessions import SessionOptions, connect
from django_pgjobs.store.execute import open_cursor
from tests.worker.slots import query

STYLES = ["postgres", "postgres_verbose", "sql_standard", "iso_8601"]

#: Every combination of positive, negative and missing fields.
INTERVALS = """
    SELECT make_interval(months => m, days => d, secs => s)
    FROM unnest('{0,1,-1,14,-24}'::int[]) AS m, unnest('{0,1,-1,400}'::int[]) AS d,
        unnest('{0,1,-0.000001,60,-60,3661.25,-3661.25,360000}'::float[]) AS s
    ORDER BY m, d, s
"""


@pytest.fixture
def configure(tables, monkeypatch):
    """Return a function that gives new sessions a setting."""
    wrapper = connections["default"]

    def configure(name, value):
        wrapper.close()
        monkeypatch.setitem(wrapper.settings_dict["OPTIONS"], "options", f"-c {name}={value}")

    yield configure
    wrapper.close()


@pytest.mark.parametrize("style", STYLES)
def test_statements_read_intervals_in_any_style(configure, connection, style):
    expected = connection.execute(INTERVALS).fetchall()
    configure("IntervalStyle", style)

    with (
        connect("default", "test") as direct,
        connect("default", "test", SessionOptions(keeps_state=False)) as stateless,
    ):
        for executor in (direct, stateless, connections["default"]):
            with open_cursor(executor) as cursor:
                cursor.execute(INTERVALS, {})
                assert cursor.fetchall() == expected
    assert query("SHOW IntervalStyle") == style


@pytest.mark.parametrize("style", STYLES)
def test_models_read_durations_in_any_style(configure, style):
    configure("IntervalStyle", style)
    target = timedelta(days=2, seconds=5, microseconds=1)
    queues = QueueConfig.objects
    queues.create(pk="mail", target=target)

    queue = queues.get(target=Subquery(queues.values("target")[:1]))

    assert (queue.target, queue.priority_aging) == (target, None)
    assert queues.all()[:1].aggregate(longest=Max("target")) == {"longest": target}


@pytest.mark.parametrize("name", ["idle_session_timeout", "transaction_timeout"])
def test_our_sessions_turn_off_timeouts_that_would_end_them(configure, connection, name):
    if not connection.execute("SELECT FROM pg_settings WHERE name = %s", [name]).rowcount:
        pytest.skip("This server doesn't have the setting.")
    configure(name, "1h")

    with connect("default", "test") as session:
        assert session.execute(f"SHOW {name}").fetchone() == ("0",)


def test_a_direct_session_has_the_projects_role_and_our_settings(db, monkeypatch):
    options = {
        "assume_role": query("SELECT current_user"),
        "options": "-c default_transaction_isolation=serializable -c synchronous_commit=off",
    }
    monkeypatch.setitem(connections["default"].settings_dict, "OPTIONS", options)
    expected = {
        "role": options["assume_role"],
        "transaction_isolation": "read committed",
        "synchronous_commit": "on",
        "lock_timeout": "250ms",
        "idle_in_transaction_session_timeout": "1min",
    }

    with connect("default", "test") as session:
        assert {
            name: session.execute(f"SHOW {name}").fetchone()[0] for name in expected
        } == expected


def test_a_new_installation_needs_utf8(connection):
    wrapper = connections["default"].copy()
    name = wrapper.settings_dict["NAME"] = f"{connection.info.dbname}_latin1"
    connection.execute(
        f"CREATE DATABASE {name} ENCODING LATIN1 LOCALE_PROVIDER libc LOCALE 'C' "
        "TEMPLATE template0"
    )
    try:
        with pytest.raises(CommandError, match="LATIN1"):
            make_tables(wrapper)
    finally:
        wrapper.close()
        connection.execute(f"DROP DATABASE {name} WITH (FORCE)")
