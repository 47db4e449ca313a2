"""``output``: what streaming costs, with an ASGI server and one reader for each job."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

import psycopg

from tools.machine import LOOPBACK, free_port, is_free

from .context import Context
from .database import our_database
from .processes import python, running, wait_until
from .report import percentile
from .statements import StatementCounter
from .usage import HAS_PROC, count_connections
from .worker import worker

JOBS: Final = 100

#: Seconds.
_WINDOW: Final = 10


def run(context: Context) -> None:
    """Measure, print and record streams of two lengths."""
    if not HAS_PROC:
        print("output: left out, there is no /proc")
        return
    port = free_port()
    serve = ["--factory", "django.core.asgi:get_asgi_application", "--log-level=warning"]
    with (
        our_database(context.server_url, "output") as url,
        psycopg.connect(url, autocommit=True) as observer,
        StatementCounter(url) as counter,
        worker(url=counter.url_for(url)),
        running(python("-m", "uvicorn", *serve, f"--port={port}")) as site,
    ):
        from .jobs import nothing, speak  # noqa: PLC0415

        nothing.enqueue().wait(120)
        wait_until(lambda: not is_free(port))
        for seconds in context.pick([15, 45], [15]):
            start = observer.execute("SELECT pg_current_wal_lsn()").fetchone()
            ids = [speak.enqueue(seconds=seconds).id for _ in range(JOBS)]
            row = asyncio.run(
                _measure(
                    ids, port, counter, lambda: count_connections(site.pid, observer.info.port)
                )
            )
            ((wal,),) = observer.execute("SELECT pg_current_wal_lsn() - %s", start).fetchall()
            row["WAL per byte"] = float(wal) / row["bytes"]
            context.report.add("output", {"seconds": seconds, **row})
    columns = list(context.report.results["output"][0])
    context.report.print_table("output", f"output: {JOBS} jobs and readers", columns)


async def _measure(
    ids: list[int], port: int, counter: StatementCounter, connections: Callable[[], int]
) -> dict[str, Any]:
    """Connect the readers one by one, and measure while all jobs are writing."""
    delays: list[float] = []
    readers = []
    for job_id in ids:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(f"GET /{job_id} HTTP/1.0\r\n\r\n".encode())
        await reader.readuntil(b"\r\n\r\n")
        readers.append(asyncio.create_task(_read(reader, writer, delays)))
    await asyncio.sleep(1)
    delays.clear()
    began, before, held = monotonic(), counter.statements, connections()
    await asyncio.sleep(_WINDOW)
    return {
        "statements/s": (counter.statements - before) / (monotonic() - began),
        "delay p50 ms": percentile(delays, 50),
        "delay p99 ms": percentile(delays, 99),
        "connections": held,
        "bytes": sum(await asyncio.gather(*readers)),
    }


async def _read(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delays: list[float]
) -> int:
    size = 0
    async for line in reader:
        delays.append((monotonic() - float(line)) * 1000)
        size += len(line)
    writer.close()
    return size
