"""Liveness reports of a worker whose timer thread hangs."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.management.liveness import LivenessReporter
from django_pgjobs.worker.run.stopping.deadlines import Alarm
from django_pgjobs.worker.worker import StopReason, Worker, WorkerOptions
from tests.fix_workers import PATIENCE, wait_until
from tests.management.test_liveness import CHECKS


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
            reporter.give()
            assert reporter.file.exists()
            timer.add(0, Alarm(gate.wait))
            assert reason.result(PATIENCE) is StopReason.STUCK
        finally:
            gate.set()
            worker.stop()
    for _ in range(CHECKS):
        reporter.give()
    reporter.file.unlink()
    reporter.give()

    assert not reporter.file.exists()
