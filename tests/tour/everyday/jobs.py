"""Jobs that call all the functions, and note their results and what the process holds."""

from __future__ import annotations

import json
import os
import threading
from importlib import import_module
from inspect import iscoroutinefunction

from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.db import connection

from django_pgjobs import job

from .functions import change_state

QUEUE = "everyday"
FUNCTIONS = [
    function for name in settings.EVERYDAY_MODULES for function in import_module(name).FUNCTIONS
]


def note(results):
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid()")
        (session,) = cursor.fetchone()
    line = {
        "results": results,
        "session": session,
        "descriptors": len(os.listdir("/dev/fd")),
        "threads": threading.active_count(),
    }
    with (settings.FOLDER / "calls.jsonl").open("ab", buffering=0) as file:
        file.write(f"{json.dumps(line)}\n".encode())


def call_all():
    results = {}
    for function in FUNCTIONS:
        call = async_to_sync(function) if iscoroutinefunction(function) else function
        try:
            results[function.__name__] = call()
        except Exception as error:
            results[function.__name__] = f"Error: {error}"
    note(results)
    change_state()


async def await_all():
    results = {}
    for function in FUNCTIONS:
        call = function if iscoroutinefunction(function) else sync_to_async(function)
        try:
            results[function.__name__] = await call()
        except Exception as error:
            results[function.__name__] = f"Error: {error}"
    await sync_to_async(note)(results)
    change_state()


JOBS = {
    "threads": job(name="everyday.threads", queue=QUEUE, pool="threads")(call_all),
    "processes": job(name="everyday.processes", queue=QUEUE, pool="processes")(call_all),
    "async": job(name="everyday.async", queue=QUEUE)(await_all),
}
