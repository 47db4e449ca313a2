"""Jobs that run for longer than the default timeout and its grace period."""

from __future__ import annotations

import asyncio
import time

from django_pgjobs import job

TIMEOUT, GRACE = 2.0, 0.2

SIGNS = {
    "progress": lambda context, row: context.progress(row),
    "cursor": lambda context, row: context.save_cursor(row),
    "step": lambda context, row: context.step(f"row-{row}", int),
    "output": lambda context, row: context.write("."),
    "nothing": lambda context, row: None,
    "stalled": lambda context, row: context.progress(min(row, 1)),
}


def export(context, *, sign, rows=32):
    for row in range(rows):
        SIGNS[sign](context, row)
        time.sleep(0.1)


async def aexport(context, *, sign, rows=32):
    for row in range(rows):
        SIGNS[sign](context, row)
        await asyncio.sleep(0.1)


def export_chunk(jobs):
    export(jobs[-1], sign="progress")


def declare(name, function=export, **options):
    return job(name=f"overtime.{name}", discard_on=Exception, **options)(function)


in_thread = declare("thread")
in_loop = declare("loop", aexport)
in_process = declare("process", pool="processes")
in_chunk = declare("chunk", export_chunk, chunk=2)
limited = declare("limited", timeout=TIMEOUT)
unlimited = declare("unlimited", timeout=False)
