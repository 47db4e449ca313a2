"""States of the server that hold up jobs: it refuses writes, or its clock was set back."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final, Literal

from ..execute import Executor, JobId, fetch_rows, fetch_values
from .transactions import read_now

ServerMode = Literal["writable", "read_only", "standby"]

#: A smaller correction of the clock is over before anyone could react.
_LEAST_JUMP: Final = timedelta(seconds=10)

_SAMPLED: Final = 200


@dataclass(frozen=True, slots=True)
class ClockStall:
    """A schedule, or with ``job_id`` the jobs of one name, waiting for the clock to catch up."""

    name: str
    job_id: JobId | None
    until: datetime


def read_server_mode(connection: Executor) -> ServerMode:
    """Return whether the database accepts writes. See sql/observe/read_server_mode.sql."""
    mode: ServerMode = fetch_values(connection, "observe/read_server_mode", {})[0]
    return mode


def list_clock_stalls(connection: Executor) -> list[ClockStall]:
    """Return what is waiting for the clock. See sql/observe/list_clock_stalls.sql."""
    params = {"since": read_now(connection) + _LEAST_JUMP, "sampled": _SAMPLED}
    return fetch_rows(connection, "observe/list_clock_stalls", params, ClockStall)
