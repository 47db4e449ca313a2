"""A log that nobody reads stops neither schedules nor alerts."""

from __future__ import annotations

import logging
import threading
from contextvars import ContextVar

import pytest

from django_pgjobs.conf import get_settings
from django_pgjobs.management.worker_process import maintenance_threads
from django_pgjobs.models import ActiveJob
from django_pgjobs.monitoring.alerts.watcher import alert_threads
from django_pgjobs.monitoring.log_relay import relayed_logging
from tests import factories
from tests.app.jobs import noop
from tests.fixtures.workers import wait_until
from tests.monitoring.alerts.watching import received
from tests.monitoring.backlogs import SECOND, ago

__all__ = ["received"]

logger = logging.getLogger("django_pgjobs.maintenance")
tenant = ContextVar("tenant", default="")


class Pipe(logging.Handler):
    """Blocks until it is read."""

    def __init__(self):
        super().__init__()
        self.is_read = threading.Event()
        self.lines = []

    def emit(self, record):
        self.is_read.wait()
        self.lines.append(tenant.get() + record.getMessage())


@pytest.fixture
def pipe(caplog):
    caplog.set_level(logging.INFO, "django_pgjobs")
    logger.parent.addHandler(pipe := Pipe())
    yield pipe
    pipe.is_read.set()
    logger.parent.removeHandler(pipe)


@pytest.mark.exhaustive
def test_schedules_fire(connection, settings, pipe):
    settings.PGJOBS = {"MAINTENANCE_DDL": False}
    factories.CronScheduleFactory(job_name=noop.name, next_run_at=ago(SECOND))

    with maintenance_threads([get_settings()]):
        wait_until(ActiveJob.objects.exists, "the schedule fires")
        assert pipe.lines == []
        pipe.is_read.set()


@pytest.mark.slow
def test_alerts_are_sent(connection, settings, received, pipe):
    settings.PGJOBS = {"ALERT_INTERVAL": 0.1}

    with alert_threads([get_settings()]):
        wait_until(lambda: received, "an alert arrives")
        assert pipe.lines == []
        pipe.is_read.set()


def test_lines_keep_their_context_and_pass_the_projects_filter_once(pipe, monkeypatch):
    pipe.is_read.set()
    seen = []
    monkeypatch.setattr(logger, "filters", [lambda record: seen.append(record) or True])

    with relayed_logging():
        token = tenant.set("acme: ")
        logger.info("one")
        tenant.reset(token)

    assert wait_until(lambda: pipe.lines, "it is written") == ["acme: one"]
    assert len(seen) == 1


def test_a_line_keeps_its_exception_and_gains_no_attribute(caplog):
    error = ValueError("boom")

    with relayed_logging():
        logger.error("failed: %s", 7, exc_info=error)

    (record,) = wait_until(lambda: caplog.records, "it is written")
    assert (record.args, record.exc_info[1]) == ((7,), error)
    assert not hasattr(record, "pgjobs_context")


@pytest.mark.slow
def test_the_backlog_is_bounded_and_the_loss_is_logged(pipe):
    with relayed_logging():
        for number in range(1_500):
            logger.info("%s", number)
        pipe.is_read.set()
        wait_until(lambda: len(pipe.lines) >= 1_000, "the log catches up")
        logger.info("last")
    wait_until(lambda: pipe.lines[-1] == "last", "the last line is written")

    *kept, loss, _ = pipe.lines
    assert kept == [str(number) for number in range(len(kept))]
    assert loss.endswith(f"lines={1_500 - len(kept)}")
