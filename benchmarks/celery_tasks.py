"""``celery``: the same unedited task with Redis, and with either worker on our transport."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from time import sleep
from typing import Final, NamedTuple

from django.db import connection, transaction

from tools.machine import LOOPBACK, accepts_connections, free_port

from .context import Context
from .database import our_database
from .processes import python, running, wait_until
from .turns import ratio_of, take_turns

_APP: Final = "benchmarks.celery_project"
_CHILDREN: Final = 2

#: The length of a line that a task writes.
_LINE: Final = 20


class _Case(NamedTuple):
    queries: int = 0
    saves_row: bool = False
    acks_late: bool = False
    is_tuned: bool = True


CASES: Final = {
    "default-row": _Case(saves_row=True, is_tuned=False),
    "tuned-row": _Case(saves_row=True),
    "tuned-query": _Case(queries=1),
    "tuned-empty": _Case(),
    "tuned-empty-acks-late": _Case(acks_late=True),
}


def run(context: Context) -> None:
    """Measure, print and record tasks/s, the three workers in turns."""
    if shutil.which("redis-server") is None:
        print("celery: left out, there is no redis-server")
        return
    tasks = context.pick(1_000, 100)
    with our_database(context.server_url, "celery"), redis() as url:
        with connection.cursor() as cursor:
            cursor.execute(
                "INSERT INTO benchmarks_order SELECT generate_series(0, %s), 0", [tasks]
            )
        for case in context.cases_of(CASES):
            start = partial(_worker, tasks=tasks, case=CASES[case])
            with (
                start("celery", url) as on_redis,
                start("celery", "") as celery,
                start("pgjobs_worker", "") as ours,
            ):
                ways = {"Redis": on_redis, "celery worker": celery, "pgjobs_worker": ours}
                rates = take_turns(ways, context.pick(5, 2))
            baseline = rates.pop("Redis")
            for worker, values in rates.items():
                row = {
                    "task": case,
                    "worker": worker,
                    "Redis": median(baseline),
                    "pgjobs": median(values),
                }
                context.report.add("celery", row | ratio_of(values, baseline))
    context.report.print_table(
        "celery",
        f"celery: tasks/s of one worker with {_CHILDREN} child processes",
        ["task", "worker", "Redis", "pgjobs", "ratio", "margin"],
    )


@contextmanager
def redis() -> Iterator[str]:
    """Run Redis without persistence, its fastest setting."""
    port = free_port()
    command = ["redis-server", "--bind", LOOPBACK, "--port", str(port), "--save", ""]
    with running(command, output=subprocess.DEVNULL):
        wait_until(lambda: accepts_connections(port))
        yield f"redis://{LOOPBACK}:{port}"


def celery_worker(
    broker: str,
    *,
    acks_late: bool,
    is_tuned: bool = True,
    program: str = "celery",
    variables: Mapping[str, str] | None = None,
) -> AbstractContextManager[subprocess.Popen[str]]:
    """Run ``celery worker`` or ``pgjobs_worker`` during a block, on a queue named ``program``.

    An empty ``broker`` is our transport.
    """
    tuning = ("--without-gossip", "--without-mingle", "--without-heartbeat") if is_tuned else ()
    command = (
        python("-m", "celery", "--quiet", "-A", _APP, "worker", f"-c{_CHILDREN}", *tuning)
        if program == "celery"
        else python("-m", "django", "pgjobs_worker", f"--process-concurrency={_CHILDREN}")
    )
    environment = {
        "BENCHMARK_BROKER": broker,
        "BENCHMARK_PGJOBS": json.dumps({} if broker else {"CELERY_APP": f"{_APP}.app"}),
        "C_FORCE_ROOT": "1",
        **({"BENCHMARK_ACKS_LATE": "1"} if acks_late else {}),
        **({} if is_tuned else {"BENCHMARK_UNTUNED": "1", "BENCHMARK_CONN_MAX_AGE": "0"}),
        **(variables or {}),
    }
    return running([*command, f"--queues={program}"], environment=environment)


@contextmanager
def _worker(
    program: str, broker: str, *, tasks: int, case: _Case
) -> Iterator[Callable[[], float]]:
    """Start a worker; yield a function that lets it drain a backlog and returns its tasks/s."""
    from .celery_project import ENDS, make_app  # noqa: PLC0415

    task = make_app(broker, acks_late=case.acks_late, is_tuned=case.is_tuned).tasks["work"]

    def send(number: int) -> None:
        order_id = number if case.saves_row else None
        task.apply_async(kwargs={"queries": case.queries, "order_id": order_id}, queue=program)

    with TemporaryDirectory() as folder:
        (ends := Path(folder) / "ends").touch()
        with celery_worker(
            broker,
            acks_late=case.acks_late,
            is_tuned=case.is_tuned,
            program=program,
            variables={ENDS: str(ends)},
        ) as worker:
            send(0)
            wait_until(lambda: ends.stat().st_size)
            yield lambda: _turn(worker, send, tasks, ends)


def _turn(
    worker: subprocess.Popen[str], send: Callable[[int], None], tasks: int, ends: Path
) -> float:
    """Send tasks while the worker is suspended, and time them from the first to the last."""
    worker.send_signal(signal.SIGSTOP)
    os.truncate(ends, 0)
    with transaction.atomic():
        for number in range(tasks):
            send(number)
    with connection.cursor() as cursor:
        # Autovacuum would do this, but in another worker's turn.
        cursor.execute("VACUUM ANALYZE jobs_active")
    worker.send_signal(signal.SIGCONT)
    wait_until(lambda: ends.stat().st_size >= tasks * _LINE)
    # Let it write its last outcomes before it is suspended again.
    sleep(0.1)
    times = [float(line) for line in ends.read_text().split()]
    return (len(times) - 1) / (max(times) - min(times))
