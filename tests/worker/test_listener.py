"""Listening on another thread's connection."""

from __future__ import annotations

from contextlib import closing
from math import inf
from random import Random

import pytest

from django_pgjobs.store.connections.sessions import Session, SessionOptions, connect
from django_pgjobs.worker.listener import Listener


@pytest.fixture
def woken():
    return []


@pytest.fixture
def listener(tables, woken, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.listener._LONGEST_WAIT", 0.01)
    with closing(Session("default", "own")) as session:
        yield Listener(
            session=session,
            channel="news",
            wake=woken.append,
            random=Random(1),
            uses_heartbeat_connection=True,
        )


def test_a_notification_that_arrives_during_a_statement_is_passed_on(listener, woken):
    with connect("default", "host") as host:
        listener.listen_on(host, 0)
        host.execute("NOTIFY news, 'mail'")
        listener.listen_on(host, 0)

    assert woken == ["", "mail"]


def test_waiting_for_a_notification_is_no_response_timeout(listener):
    with closing(connect("default", "host")) as host:
        listener.listen_on(host, 0)
        host.response_timeout = 0

        assert listener.listen_on(host, 1)
        assert host.response_timeout == 0


def test_the_listener_connects_only_if_its_host_has_no_session(listener, woken):
    listener.take_step()
    assert woken == []

    with connect("default", "host", SessionOptions(keeps_state=False)) as host:
        assert not listener.listen_on(host, 0)
    listener.take_step()

    assert woken == [""]


def test_a_connection_that_has_stopped_listening_is_closed(listener, monkeypatch):
    monkeypatch.setattr("django_pgjobs.worker.listener.monotonic", lambda: inf)
    with closing(connect("default", "host")) as host:
        for _ in range(2):
            listener.listen_on(host, 0)
        host.execute("UNLISTEN news")

        listener.listen_on(host, 0)

        assert host.closed
