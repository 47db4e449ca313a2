"""Jobs that start child processes, and jobs that outlast the web server that they run in."""

from __future__ import annotations

import asyncio
import concurrent.futures
import multiprocessing.util
import os
import signal
import subprocess
import threading
from typing import Any

import django
from django.contrib.auth.models import Group
from django.db import connection, connections, transaction

from django_pgjobs import JobContext, job
from django_pgjobs.signals import job_finished
from tests.acceptance.jobs import LONGEST, wait_for_gate, wait_until_true
from tests.ledger import note

FORK = multiprocessing.get_context("fork")


def backend_pid(_: object = None) -> int:
    """Return the process id of the server process behind Django's connection."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        return int(cursor.fetchone()[0])


def terminate_program() -> int:
    """Start a program, terminate it, and return its exit code."""
    with subprocess.Popen(["sleep", "30"]) as program:
        program.terminate()
    return program.returncode


def use_children(method: str) -> dict[str, Any]:
    """Terminate a child right after its start, and query from a pool inside a transaction."""
    context: Any = multiprocessing.get_context(method)
    child = context.Process(target=signal.pause, daemon=True)
    child.start()
    child.terminate()
    child.join(LONGEST / 2)
    exit_code = child.exitcode
    child.kill()
    with transaction.atomic():
        own = backend_pid()
        closer = FORK.Process(target=connections.close_all)
        closer.start()
        closer.join()
        with context.Pool(1, initializer=django.setup) as pool:
            others = pool.map(backend_pid, [None])
        return {
            "exit_codes": [exit_code, closer.exitcode, terminate_program()],
            "shares_session": own in others,
            "keeps_session": backend_pid() == own,
        }


@job(max_attempts=1)
def children_of_thread(method: str) -> dict[str, Any]:
    """Use children in the thread pool."""
    return use_children(method)


@job(queue="apart", pool="processes", max_attempts=1)
def children_of_process(method: str) -> dict[str, Any]:
    """Use children in the process pool."""
    return use_children(method)


@job(max_attempts=1)
async def children_of_loop(method: str) -> dict[str, Any]:
    """Use children in the event loop, one of them with the async ORM."""
    child = FORK.Process(target=lambda: asyncio.run(Group.objects.acount()), daemon=True)
    child.start()
    await asyncio.to_thread(child.join, LONGEST / 2)
    assert child.exitcode == 0
    return await asyncio.to_thread(use_children, method)


@job(queue="apart", pool="processes", max_attempts=1)
def die_before_receiver() -> None:
    """End the process, so that the worker sends ``job_finished``."""
    os._exit(7)


def _start_program(sender: Any, **kwargs: Any) -> None:
    Group.objects.create(name=str(terminate_program()))


job_finished.connect(_start_program, sender=die_before_receiver.definition)


@job
def leave_child(context: JobContext, gate: str) -> None:
    """Wait for a gate in a transaction, beside a daemonic child that notes the start."""

    def wait() -> None:
        note(context, "start")
        threading.Event().wait(2 * LONGEST)

    with transaction.atomic():
        backend_pid()
        FORK.Process(target=wait, daemon=True).start()
        wait_for_gate(gate)


def _is_exiting() -> bool:
    # Which of the two comes first depends on the version of Python.
    return multiprocessing.util.is_exiting() or bool(vars(threading)["_SHUTTING_DOWN"])


@job(max_attempts=1)
def executors_after(context: JobContext, gate: str) -> None:
    """Once the gate is open, use a pool that was started before, and both kinds of executor."""
    with FORK.Pool(1) as pool:
        note(context, "start")
        wait_for_gate(gate)
        if multiprocessing.parent_process():
            wait_until_true(_is_exiting, "the exit never began")
        pool.apply_async(int).get(LONGEST / 2)
    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        threads.submit(int).result()
    with concurrent.futures.ProcessPoolExecutor(1, FORK) as children:
        children.submit(int).result()
    assert use_children("fork")["exit_codes"] == [-signal.SIGTERM, 0, -signal.SIGTERM]


@job(max_attempts=1)
async def async_orm_after(context: JobContext, gate: str) -> int:
    """Use the async ORM once the gate is open."""
    note(context, "start")
    await asyncio.to_thread(wait_for_gate, gate)
    return await Group.objects.acount()
