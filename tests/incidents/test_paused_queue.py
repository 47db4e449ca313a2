"""The one incident that is quick enough for ``make thorough``. See plays.py for the others."""

from __future__ import annotations

import pytest

from tests.incidents.on_call import OnCall

pytestmark = pytest.mark.exhaustive


def test_a_paused_queue_is_reported_once_and_resumed(site):
    # Only the worker checks, so that a slow start of maintenance is no incident.
    site.pgjobs |= {"LEASE_DURATION": 120, "ALERT_EMAILS": []}
    site.start("pgjobs_maintain", until="partitioner")
    site.pgjobs |= {"ALERT_INTERVAL": 0.5, "ALERT_EMAILS": ["ops@example.com"]}
    site.worker()
    on_call = OnCall(site)
    on_call.shell(
        "operations.set_target('mail', 1)\n"
        "operations.pause('mail', reason='Provider outage')\n"
        "enqueue_many([send_mail.using(queue='mail').prepare() for _ in range(5)])"
    )

    problem = on_call.paged("Queue 'mail' is paused")
    assert "Provider outage" in problem.text
    on_call.press(problem, "Resume mail…")

    on_call.recovered(completed=5, name="send_mail")
