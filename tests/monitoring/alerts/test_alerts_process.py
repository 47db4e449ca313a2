"""Real processes send one alert and one recovery to a real mail server."""

from __future__ import annotations

import json
import re

import pytest

from django_pgjobs.maintenance.partitions import Partitioner
from tests.fixtures.workers import wait_until

pytestmark = pytest.mark.slow


def send_alerts(processes, smtp):
    processes.environment |= {
        "DJANGO_SETTINGS_MODULE": "tests.monitoring.alerts.settings",
        "PGJOBS_TEST_SMTP_PORT": str(smtp.port),
        "PGJOBS_TEST_SETTINGS": json.dumps({"ALERT_EMAILS": ["ops@example.com"]}),
    }


def test_two_workers_report_a_missing_maintenance_process_once(processes, connection, smtp):
    Partitioner(days_ahead=7, retention=None).run_once(connection, batch_size=1)
    send_alerts(processes, smtp)
    durations = {"ALERT_INTERVAL": 0.25}
    for _ in range(2):
        processes.start("pgjobs_worker", "--no-maintain", durations=durations)

    def about_maintenance():
        # On a busy machine a worker may also be late, and other tests' sessions are visible.
        return [one for one in smtp.messages if "maintenance process" in one["Subject"]]

    wait_until(about_maintenance, "the alert arrives")
    processes.maintenance(durations)
    wait_until(lambda: "Resolved" in about_maintenance()[-1]["Subject"], "the recovery arrives")

    alert, _recovery = about_maintenance()
    assert "pgjobs_maintain" in alert.get_content()


def test_the_connection_for_alerts_counts_toward_the_limit(processes, smtp):
    without = processes.worker("--concurrency=1000", "--no-maintain")
    send_alerts(processes, smtp)

    needed = [
        int(re.search(r"up to (\d+) connections", worker.output())[1])
        for worker in (without, processes.worker("--concurrency=1000", "--no-maintain"))
    ]

    assert needed[1] == needed[0] + 1
