"""A worker that measures nothing: ``python -m benchmarks.unmeasured pgjobs_worker``.

It neither keeps statistics nor asks the server how long jobs had waited, as if they did not exist.
"""

from __future__ import annotations

import re
import sys
from functools import cache
from typing import Any

from django.core.management import execute_from_command_line

from django_pgjobs.store import execute, sql
from django_pgjobs.worker.finish.measurements import Measurements


def main() -> None:
    """Run a management command."""
    Measurements.note_claim = Measurements.note_endings = _ignore
    execute.statement = _without_waits
    execute_from_command_line(sys.argv)


def _ignore(*_arguments: Any) -> None:
    pass


@cache
def _without_waits(name: str) -> str:
    text = sql.statement(name)
    return _shortened(text) if name.startswith("claim/claim_jobs") else text


def _shortened(text: str) -> str:
    short, found = re.subn(r"greatest\(\s+0,[^;]+?\) AS waited_ms", "0 AS waited_ms", text)
    assert found == 1, "The claim has changed: change this, too."
    return short


if __name__ == "__main__":
    main()
