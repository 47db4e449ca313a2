"""Absurd: tasks of five steps."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import files
from typing import Any

import psycopg
from absurd_sdk import Absurd

from .driving import STEPS, drive_workflows, url

_THREADS = 10


def workflow(params: Any, context: Any) -> None:
    """Run the steps."""
    for number in range(STEPS):
        context.step(f"step {number}", lambda number=number: number)


def _client(connection: Any) -> Any:
    client = Absurd(connection)
    client.register_task(name="workflow")(workflow)
    return client


def fill(workflows: int) -> None:
    """Create the tables, and spawn in one transaction."""
    # The SDK comes without the schema, which django-absurd has in its migrations.
    scripts = sorted(path for path in files("django-absurd") or () if path.suffix == ".sql")
    with psycopg.connect(url()) as connection:
        for script in scripts:
            connection.execute(script.read_text().encode())
        client = _client(connection)
        client.create_queue()
        for _ in range(workflows):
            client.spawn("workflow", {})


def work() -> None:
    """Run tasks until terminated."""
    if "BENCHMARK_CLIENTS" not in os.environ:
        _client(url()).start_worker(concurrency=_THREADS)
        return
    # A client's threads share one connection, so they can't commit at the same time.
    with ThreadPoolExecutor(_THREADS) as pool:
        list(pool.map(lambda _: _client(url()).start_worker(batch_size=10), range(_THREADS)))


if __name__ == "__main__":
    drive_workflows(fill, work)
