"""Run the monitoring commands, and read the doctor's findings."""

from __future__ import annotations

import io
import json
from contextlib import suppress
from datetime import timedelta

from django.core.management import call_command

from django_pgjobs.monitoring.database.doctor import check_database
from django_pgjobs.store.maintenance.database_state import (
    Connections,
    DatabaseState,
    JobsTable,
    UnusedSlot,
)

HEALTHY = DatabaseState(
    age=timedelta(seconds=30),
    open=[],
    blockers=[],
    unused_slots=[UnusedSlot("'lazy'", 1_000)],
    connections=Connections(used=50, workers=20, allowed=97),
    jobs=JobsTable(live=10, dead=900_000, bytes=8_192, index_bytes=8_192, vacuumed_at=None),
    oldest_id=200_000_000,
    notifications=0.0,
    role="shop",
    timeouts={"statement_timeout": 300_000, "idle_in_transaction_session_timeout": 600_000},
    days_ahead=7,
    has_autovacuum=True,
    without_default=[],
    invalid_indexes=[],
    payload_bytes=100,
)


def output_of(*command):
    out = io.StringIO()
    with suppress(SystemExit):
        call_command(*command, stdout=out)
    return out.getvalue()


def findings(*arguments):
    """Return the findings of each check that has some, by the id of the check."""
    out = io.StringIO()
    with suppress(SystemExit):
        call_command("pgjobs_doctor", "--json", *arguments, stdout=out)
    answer = json.loads(out.getvalue())
    found = {check["id"]: check["findings"] for check in answer["checks"] if check["findings"]}
    assert answer["is_well"] == (not found)
    return found


def findings_of(state):
    """Return the check id, text and first SQL step of each finding."""
    return [
        (check.id, finding.text, finding.steps[0].sql if finding.steps else "")
        for check in check_database(state)
        for finding in check.findings
    ]
