"""Jobs for the tests of outages, one for each way of running a handler."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

from django.contrib.auth.models import Group
from django.dispatch import receiver

from django_pgjobs import ChunkedJob, JobContext, job, signals
from tests.acceptance.jobs import wait_for_gate, wait_until_true
from tests.ledger import note


def _work(context: JobContext, gate: str) -> None:
    note(context, "start")
    wait_for_gate(gate)


in_thread = job(name="once.thread", max_attempts=1)(_work)
in_process = job(name="once.process", max_attempts=1, pool="processes")(_work)
in_transaction = job(name="once.atomic", max_attempts=1, atomic=True)(_work)


@job(max_attempts=1)
async def in_loop(context: JobContext, gate: str) -> None:
    await asyncio.to_thread(_work, context, gate)


@job(max_attempts=1, chunk=5)
def in_chunk(jobs: list[ChunkedJob]) -> None:
    _work(jobs[0], **jobs[0].arguments)


@job(max_attempts=1, chunk=5)
async def in_async_chunk(jobs: list[ChunkedJob]) -> None:
    await asyncio.to_thread(_work, jobs[0], **jobs[0].arguments)


ONCE = [in_thread, in_process, in_transaction, in_loop, in_chunk, in_async_chunk]


def _die_once(arguments, version):
    gate = Path(arguments["gate"])
    if not gate.exists():
        gate.touch()
        os.kill(os.getpid(), signal.SIGKILL)
    return arguments


@job(max_attempts=1, payload_version=2, upcast=_die_once)
def killed_before_start(context: JobContext, gate: str) -> None:
    note(context, "start")


@job(max_attempts=2)
def query() -> int:
    return Group.objects.count()


@job(max_attempts=1)
def without_context(gate: str) -> str:
    Path(f"{gate}.reached").touch()
    wait_for_gate(gate)
    return "paid"


@job
def stop_when_told(context: JobContext) -> int:
    note(context, "start")
    wait_until_true(lambda: context.is_cancelled or context.claims > 1, "it was never told")
    return context.claims


@job(max_attempts=3)
def rename_group(context: JobContext, name: str, gate: str | None = None) -> None:
    """Wait for ``gate`` on the first claim only, and don't look for a request to stop."""
    note(context, "start")
    try:
        if gate and context.claims == 1:
            wait_for_gate(gate)
        Group.objects.update(name=name)
    finally:
        note(context, "end")


@receiver(signals.lease_lost)
def _print_lost_lease(job_id: int, **kwargs: object) -> None:
    print(f"lease_lost was sent for {job_id}")
