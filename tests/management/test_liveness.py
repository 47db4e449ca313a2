"""Liveness reports of a process whose maintenance or timer thread hangs."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path

import pytest

from django_pgjobs.conf import PgJobsSettings, get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.maintenance.maintainer import Maintainer
from django_pgjobs.maintenance.service import Report
from django_pgjobs.management import liveness
from django_pgjobs.management.liveness import LivenessReporter, run_maintenance
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.worker.process_changes import temporary_changes
from django_pgjobs.worker.run.stopping.deadlines import Alarm
from django_pgjobs.worker.worker import ExitReason, Worker, WorkerOptions
from tests.fixtures.workers import PATIENCE, wait_until

#: Enough checks without progress for a loop to count as stalled.
CHECKS = 1_000


@dataclass
class Gated:
    """A service whose steps block until they are released."""

    name: str = "gated"
    interval: timedelta = timedelta(0)
    has_begun: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(0))
    gate: threading.Event = field(default_factory=threading.Event)

    def run_once(self, connection, *, batch_size):
        self.has_begun.release()
        self.gate.wait()
        return Report()


@pytest.fixture
def service(tables, monkeypatch):
    """Return a service in which maintenance hangs."""
    monkeypatch.setattr(liveness, "vital_loops", [])
    service = Gated()
    maintainer = Maintainer(Session("default", "test"), [service])
    thread = threading.Thread(target=run_maintenance, args=[maintainer, PgJobsSettings()])
    thread.start()
    assert service.has_begun.acquire(timeout=20)
    yield service
    maintainer.stop()
    service.gate.set()
    thread.join(20)
    assert not thread.is_alive()


def test_liveness_reports_stop_while_maintenance_hangs(service, tmp_path, caplog):
    signs = LivenessReporter(file=tmp_path / "alive")

    def lives():
        signs.file.unlink(missing_ok=True)
        signs.report_once()
        return signs.file.exists()

    # It may just be slow.
    assert lives()
    assert [lives() for _ in range(CHECKS)][-1] is False
    (record,) = caplog.records
    assert "in run_once" in record.getMessage()
    service.gate.set()
    assert service.has_begun.acquire(timeout=20)
    assert lives()


def test_a_relative_file_stays_alive_after_a_change_of_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(liveness, "CHECK_EVERY", 0.01)
    (tmp_path / "elsewhere").mkdir()

    with temporary_changes():
        liveness.start_liveness(Path("alive"))
        monkeypatch.chdir("elsewhere")
        for _ in range(2):
            (tmp_path / "alive").unlink()
            wait_until((tmp_path / "alive").exists, "the file is touched")


def test_the_file_goes_stale_when_the_timer_hangs(tables, monkeypatch, tmp_path):
    """The process lives on here, like one whose exit hangs too."""
    loops, gate = [], threading.Event()
    for module in ("worker.worker", "management.liveness"):
        monkeypatch.setattr(f"django_pgjobs.{module}.vital_loops", loops)
    options = WorkerOptions(
        queues=None, is_strict=False, concurrency=1, async_concurrency=1, settings=get_settings()
    )
    worker = Worker(options, registry)
    timer = worker._pools._watch
    impatient = timer.stall_detector(timedelta(0))
    monkeypatch.setattr(timer, "stall_detector", lambda limit: impatient)
    reporter = LivenessReporter(file=tmp_path / "alive")

    with ThreadPoolExecutor() as threads:
        reason = threads.submit(worker.run)
        try:
            wait_until(lambda: loops, "the watchdog runs")
            reporter.report_once()
            assert reporter.file.exists()
            timer.add(0, Alarm(gate.wait))
            assert reason.result(PATIENCE) is ExitReason.STUCK
        finally:
            gate.set()
            worker.stop()
    for _ in range(CHECKS):
        reporter.report_once()
    reporter.file.unlink()
    reporter.report_once()

    assert not reporter.file.exists()
