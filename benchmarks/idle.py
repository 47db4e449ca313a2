"""``idle``: the CPU time that a worker without jobs uses, with one queue and with 1,000."""

from __future__ import annotations

import os
from pathlib import Path
from time import monotonic, sleep
from typing import Final

from django.db import connection

from .context import Context
from .database import our_database
from .worker import worker

_QUEUES: Final = (1, 1_000)

_BACKENDS: Final = """
SELECT pid FROM pg_stat_activity
WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""


def run(context: Context) -> None:
    """Measure, print and record the share of a core that the worker and its backends use."""
    if not Path("/proc/self/stat").exists():
        print("idle: left out, there is no /proc")
        return
    # Only the backends of our own temporary server are certain to be processes of this machine.
    is_local = "DATABASE_URL" not in os.environ
    with our_database(context.server_url, "idle"):
        for count in _QUEUES:
            worker_share, server_share = _measure(count, context.pick(10, 2), is_local=is_local)
            row = {"queues": count, "worker": worker_share, "server": server_share}
            context.report.add("idle", row)
    context.report.print_table(
        "idle",
        "idle: percent of a CPU core that a worker without jobs uses",
        ["queues", "worker", "server"],
    )


def _measure(queues: int, seconds: float, *, is_local: bool) -> tuple[float, float | None]:
    from .jobs import nothing  # noqa: PLC0415

    names = [f"queue-{number}" for number in range(queues)]
    # Otherwise it warns that no job declares these queues.
    with worker(f"--queues={','.join(names)}", log_level="ERROR") as child:
        nothing.using(queue=names[-1]).enqueue().wait(60)
        # Let it settle after that job.
        sleep(2)
        with connection.cursor() as cursor:
            cursor.execute(_BACKENDS)
            backends = [pid for (pid,) in cursor.fetchall()] if is_local else []
        began, before = monotonic(), {pid: _cpu_seconds(pid) for pid in (child.pid, *backends)}
        sleep(seconds)
        used = {pid: _cpu_seconds(pid) - before[pid] for pid in before}
        scale = 100 / (monotonic() - began)
    return used.pop(child.pid) * scale, sum(used.values()) * scale if is_local else None


def _cpu_seconds(pid: int) -> float:
    """Return the user and system time of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
