"""Jobs of test_long_outages.py. Each runs until the test opens its gate, and makes no query."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path
from threading import Event

from django_pgjobs import JobContext, Snooze, job
from django_pgjobs.commands import schedule_command
from django_pgjobs.handler.context import running_job
from tests.ledger import VARIABLE, note


def _gate(name):
    return Path(os.environ[VARIABLE]).with_name(f"{name}.gate")


def work(gate):
    """Wait in Python code, which a force stop interrupts."""
    context = running_job()
    note(context, "start")
    while not _gate(gate).exists():
        Event().wait(0.05)
    note(context, "end")
    return context.claims


def call(context):
    """Wait in C code, like a request without a timeout, while the test locks the gate."""
    note(context, "start")
    with _gate("call").open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)
    note(context, "end")


@job(name="export")
def export():
    return work("work")


backup = schedule_command(
    "shell -c", f"from {__name__} import work; work('work')", name="backup", cron="0 0 29 2 *"
)


@job(name="mail")
def mail():
    work("mail")


@job(name="charge", max_attempts=1)
def charge(context: JobContext):
    call(context)


@job(name="fetch")
def fetch(context: JobContext):
    call(context)


@job(name="rebuild", concurrency=1)
def rebuild():
    work("work")


@job(name="report", concurrency=1)
def report(context: JobContext):
    if context.claims == 1:
        raise Snooze(0.1)
    work("mail")
