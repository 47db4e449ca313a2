"""Jobs of test_events.py. Each runs until the file ``gate`` exists."""

from __future__ import annotations

from pathlib import Path

from django_pgjobs import JobContext, job
from tests.acceptance.jobs import wait_for_gate
from tests.ledger import note


@job(max_attempts=1)
def decline(context: JobContext, gate: str):
    note(context, "start")
    wait_for_gate(gate)
    raise ValueError("The card was declined.")


@job(max_attempts=1)
def charge(context: JobContext, gate: str):
    """Also append the job's idempotency key to that file."""
    note(context, "start")
    wait_for_gate(gate)
    with Path(gate).open("a") as file:
        print(context.uid, file=file)
    note(context, "end")
