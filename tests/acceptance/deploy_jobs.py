"""Jobs for a deploy to interrupt."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path
from threading import Event

from django_pgjobs import job
from tests.ledger import note


@job(max_attempts=2)
def export(context, pages):
    context.save_cursor(page := (context.cursor or 0) + 1)
    note(context, "start")
    if page < pages:
        Event().wait()


@job(max_attempts=2)
def exhaust_memory():
    raise MemoryError


def convert(path):
    with subprocess.Popen(["sleep", "600"]) as program:
        Path(f"{path}.{program.pid}").touch()
    raise ValueError("The converter has written nothing.")


async def aconvert(path):
    program = await asyncio.create_subprocess_exec("sleep", "600")
    await asyncio.to_thread(Path(f"{path}.{program.pid}").touch)
    await program.wait()
    raise ValueError("The converter has written nothing.")


for pool, handler in {"threads": convert, "async": aconvert, "processes": convert}.items():
    job(name=f"convert.{pool}", pool=pool, discard_on=ValueError)(handler)
