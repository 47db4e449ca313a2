"""Celery's prefork pool on Redis, with the actions that ``mixed`` needs."""

from __future__ import annotations

import json
import os
import sys
from time import monotonic, sleep
from uuid import uuid4

from celery import Celery

from ..load import JOBS, PROCESSES, naps
from ..probe import note_start

# Without fixups, because its environment has no Django.
app = Celery("benchmarks", broker=os.environ["BENCHMARK_BROKER"], fixups=[])


@app.task(name="stamp")
def stamp(sent_at: float) -> None:
    """Record how long the task waited."""
    note_start(sent_at)


@app.task(name="occupy")
def occupy() -> None:
    """Keep a slot busy."""
    for seconds in naps():
        sleep(seconds)


def load() -> None:
    """Replace the queue's contents with copies of one message: Celery has no bulk send."""
    with app.connection_for_write() as connection:
        redis = connection.default_channel.client
        redis.delete("celery")
        occupy.delay()
        message = json.loads(redis.lpop("celery"))

        def copy() -> str:
            message["headers"]["id"] = message["properties"]["delivery_tag"] = str(uuid4())
            return json.dumps(message)

        redis.lpush("celery", *(copy() for _ in range(JOBS)))


if __name__ == "__main__":
    match sys.argv[1]:
        case "load":
            load()
        case "work":
            app.worker_main(["worker", f"--concurrency={PROCESSES or 10}", "--without-mingle"])
        case "produce":
            for _ in sys.stdin:
                stamp.delay(sent_at := monotonic())
                print(sent_at, flush=True)
