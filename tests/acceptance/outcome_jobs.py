"""Jobs for test_outcomes_process.py."""

from __future__ import annotations

import sys

from django_pgjobs import JobContext, get_job, job
from tests.acceptance.jobs import note, wait_until_true


def command():
    sys.exit(0)


async def acommand():
    sys.exit(0)


def charge(context: JobContext, *, checks):
    """Return once the worker knows of the job's cancellation."""
    note(context, "start")
    wait_until_true(lambda: context._stop_reason, "the job was never cancelled")
    # Storing this takes the worker's threads past the cancelled attempt.
    context.progress(1)
    wait_until_true(lambda: get_job(context.id).progress, "the progress was never stored")
    return None if checks and context.is_cancelled else "paid"


POOLS = ("threads", "processes")
COMMANDS = [job(acommand), *(job(name=f"command.{pool}", pool=pool)(command) for pool in POOLS)]
CHARGES = [job(name=f"charge.{pool}", pool=pool)(charge) for pool in POOLS]
