"""Log lines during an outage."""

from __future__ import annotations

import logging
from types import SimpleNamespace

import psycopg
import pytest

from django_pgjobs.store.connections.outage_log import LOG_EVERY, Outage, describe
from django_pgjobs.worker.outages import PoisonRowDetector

ERROR = psycopg.OperationalError("connection refused")


@pytest.fixture(autouse=True)
def caplog_at_info(caplog):
    caplog.set_level(logging.INFO, "django_pgjobs.worker")


def test_only_the_first_failure_and_the_recovery_are_logged(caplog):
    outage = Outage("Claiming failed, will retry")

    counts = [outage.note(ERROR) for _ in range(50)]
    outage.end()

    assert counts[-1] == 50
    failure, recovery = caplog.records
    assert (failure.levelname, recovery.levelname) == ("WARNING", "INFO")
    assert failure.message.endswith("connection refused (OperationalError) failures=1")
    assert recovery.message.endswith("failures=50")


def test_the_count_restarts_after_a_recovery(caplog):
    outage = Outage("Claiming failed, will retry")
    outage.note(ERROR)
    outage.end()

    assert outage.note(ERROR) == 1


def test_a_flapping_connection_is_not_logged_each_time(caplog):
    outage = Outage("Claiming failed, will retry")
    for _ in range(50):
        outage.note(ERROR)
        outage.end()

    assert len(caplog.messages) == 2


def test_the_end_of_an_outage_names_its_shard_and_promises_no_retry(caplog):
    outage = Outage("Claiming failed, will retry (shard eu)")
    outage.note(ERROR)

    outage.end()

    assert "(shard eu)" in caplog.messages[-1]
    assert "retry" not in caplog.messages[-1]


def test_a_long_outage_is_logged_again(caplog, monkeypatch):
    now, outage = 0, Outage("Claiming failed, will retry")
    monkeypatch.setattr("django_pgjobs.store.connections.outage_log.monotonic", lambda: now)

    for _ in range(3):
        outage.note(ERROR)
        now += LOG_EVERY / 2

    assert [message.split()[-1] for message in caplog.messages] == ["failures=1", "failures=3"]


@pytest.mark.parametrize("kind", [ValueError, psycopg.OperationalError])
def test_the_details_of_an_error_are_left_out(kind):
    assert "secret" not in describe(kind("rejected\nDETAIL: secret\nHINT: none"))


@pytest.mark.parametrize(
    ("kind", "successes"), [(psycopg.errors.DiskFull, 0), (psycopg.errors.AdminShutdown, 1)]
)
def test_rows_are_not_blamed_for_a_full_disk_or_for_separate_outages(kind, successes):
    class FatalError(kind):
        diag = SimpleNamespace(severity_nonlocalized="FATAL", message_primary="terminating")

    detector = PoisonRowDetector(SimpleNamespace(connection=None), control=lambda connection: None)

    for _ in range(20):
        with pytest.raises(FatalError), detector.watch():
            raise FatalError
        for _ in range(successes):
            with detector.watch():
                pass
