"""The ledger: a file of JSON lines that every process appends to, outside of any transaction.

Each line has ``event``, ``tenant`` and ``at``, the time just before it was written. A line about
an operation also has ``began``, so the operation took effect between the two times. PostgreSQL
runs on the same host, so its timestamps come from the same clock.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from time import time

#: Environment variables: the folder of a run, its seed, and the name of a worker process.
FOLDER = "PGJOBS_COMBINATIONS_FOLDER"
SEED = "PGJOBS_COMBINATIONS_SEED"
WORKER = "PGJOBS_COMBINATIONS_WORKER"


def folder():
    """Return the folder of the run that this process takes part in."""
    return Path(os.environ[FOLDER])


def append(name, text):
    """Append to a file of the run in one write, which a kill cannot split; return the new size."""
    descriptor = os.open(folder() / name, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    try:
        os.write(descriptor, text.encode())
        return os.lseek(descriptor, 0, os.SEEK_CUR)
    finally:
        os.close(descriptor)


def write(event, tenant, **fields):
    """Add a line to the ledger."""
    line = {"event": event, "tenant": tenant, "at": time(), **fields}
    append("ledger", json.dumps(line) + "\n")


def read(folder):
    """Return the lines of a ledger as dicts."""
    with (folder / "ledger").open(encoding="utf-8") as lines:
        return [json.loads(line) for line in lines]
