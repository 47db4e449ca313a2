"""The statement that finds the waiting jobs that some code can't run."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Literal

from ..execute import Executor, fetch_rows


@dataclass(frozen=True, slots=True, kw_only=True)
class Handler:
    """What the code accepts under a job name. ``allowed`` is None if it takes any argument."""

    job_name: str
    version: int
    has_upcast: bool
    required: Sequence[str]
    allowed: Sequence[str] | None


@dataclass(frozen=True, slots=True)
class UnrunnableJobs:
    """The waiting jobs of one name and queue that can't run for one cause."""

    job_name: str
    queue_name: str
    cause: Literal["unknown", "newer", "arguments"]
    jobs: int


def count_unrunnable_jobs(
    connection: Executor, handlers: Sequence[Handler], *, reads_arguments: bool
) -> list[UnrunnableJobs]:
    """Return the waiting jobs that none of these handlers accepts."""
    params = {
        "handlers": json.dumps([asdict(handler) for handler in handlers]),
        "reads_arguments": reads_arguments,
    }
    return fetch_rows(connection, "observe/count_unrunnable_jobs", params, UnrunnableJobs)
