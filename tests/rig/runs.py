"""The beginning and the end of a search that runs from the command line."""

from __future__ import annotations

import shutil
import signal
import sys
import tempfile
from pathlib import Path


def begin_run(name: str) -> Path:
    """Return a new folder for the logs and the ledger."""
    # Exit through the cleanup that stops the servers and the processes.
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    return Path(tempfile.mkdtemp(prefix=f"pgjobs-{name}-"))


def end_run(folder: Path, *, has_passed: bool) -> int:
    """Keep the folder only after a failure, and return the exit code."""
    if has_passed:
        shutil.rmtree(folder)
        return 0
    print(f"FAILED. The files of the run are in {folder}.")
    return 1
