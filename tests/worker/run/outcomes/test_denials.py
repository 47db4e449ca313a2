"""A refused connection is recorded with its cause, logged, and reported by a refused process."""

from __future__ import annotations

import secrets

import pytest
from django.db import connections

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.handler import denials
from django_pgjobs.monitoring.alerts.watcher import Watcher
from django_pgjobs.store.connections.lending import lending
from django_pgjobs.store.connections.sessions import Session
from tests.fixtures.workers import wait_until
from tests.monitoring import backlogs as rows
from tests.monitoring.alerts.watching import received
from tests.worker.finishing import claim
from tests.worker.running import run_attempt
from tests.worker.slots import query

__all__ = ["received"]


@pytest.fixture
def log_in(connection):
    """Return a function that changes the credentials of new connections."""
    with pytest.MonkeyPatch.context() as patch:

        def log_in(**values):
            for key, value in values.items():
                patch.setitem(connections.settings["default"], key, value)

        yield log_in


@pytest.fixture
def full_role(connection):
    name, password = f"full_{secrets.token_hex(4)}", secrets.token_hex(8)
    connection.execute(f"CREATE ROLE {name} LOGIN CONNECTION LIMIT 0 PASSWORD '{password}'")
    yield {"USER": name, "PASSWORD": password}
    connection.execute(f"DROP ROLE {name}")


@pytest.fixture
def deny(connect, declare, background, log_in):
    """Return a function that runs a job with other credentials, and returns its ending."""

    def handler():
        query("SELECT 1")

    def deny(credentials, **options):
        declare(name="tests.denied", **options)(handler).enqueue()
        attempt = claim(connect())
        log_in(**credentials)
        return background(run_attempt, attempt, registry).result()

    return deny


@pytest.mark.parametrize("options", [{}, {"atomic": True}, {"max_attempts": 1}], ids=str)
def test_a_wrong_password(deny, caplog, options):
    ending = deny({"PASSWORD": "old"}, **options)

    assert ending.outcome == "released"
    assert denials.DENIALS[ending.error_class] is denials.PasswordRejected
    assert "password authentication failed" in ending.error_message
    assert "password authentication failed" in caplog.text


def test_a_full_connection_limit(full_role, deny):
    assert denials.DENIALS[deny(full_role).error_class] is denials.TooManyConnections


def test_any_other_refusal(deny):
    ending = deny({"OPTIONS": {"target_session_attrs": "standby"}})

    assert denials.DENIALS[ending.error_class] is denials.ConnectionFailed


def test_a_lost_connection_is_no_denial(connect, declare, background):
    @declare
    def handler():
        query("SELECT pg_terminate_backend(pg_backend_pid())")

    handler.enqueue()

    ending = background(run_attempt, claim(connect()), registry).result()

    assert (ending.outcome, ending.error_class) == ("released", "django.db.utils.OperationalError")


@pytest.fixture
def watcher(connection, settings, received, tmp_path, monkeypatch):
    settings.PGJOBS = {"ALERT_INTERVAL": 0.1, "MAINTENANCE_DDL": False}
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    rows.set_up_site(connection)
    watcher = Watcher(get_settings(), maintains=True)
    yield watcher
    watcher.resign()


def alert_of(kind, watcher, received):
    def has_arrived():
        watcher.step()
        return next((one for one in received if one.kind == kind), None)

    return wait_until(has_arrived, "the alert arrives")


def test_a_watcher_with_an_old_password_checks_on_its_workers_session(watcher, received, log_in):
    rows.denied(denials.PasswordRejected)
    session = Session("default", "pgjobs test")
    with lending(session):
        session.connection.execute("SELECT 1")
        log_in(PASSWORD="old")

        assert "password" in alert_of("no_connection", watcher, received).detail

    assert "unavailable" not in {one.kind for one in received}


def test_a_watcher_without_any_session_names_the_cause_in_our_words(watcher, received, log_in):
    log_in(PASSWORD="old")

    detail = alert_of("unavailable", watcher, received).detail

    assert "Restart" in detail
    assert "FATAL" not in detail
