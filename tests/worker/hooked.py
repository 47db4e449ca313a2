"""A job module with a startup hook. Only workers may import it."""

from __future__ import annotations

import os
from pathlib import Path

from django_pgjobs import job, on_process_start
from django_pgjobs.commands import schedule_command

calls = []


@on_process_start
def prepare():
    with Path(os.environ["HOOK_CALLS"]).open("a") as file:
        file.write("x")
        if str(file.tell()) in os.environ["HOOK_FAILURES"]:
            raise RuntimeError("no model")
    calls.append(os.getpid())


@job(name="in_thread")
def in_thread():
    return calls


@job(name="in_process", pool="processes")
def in_process():
    return calls


schedule_command("shell -v 0 -c 'print(42); input()'", cron="@daily", pool="processes")
