"""``revisions``: regression check of the working tree against another commit, in turns.

Each side has its own database, with its own schema, and its own processes. Each has the
``benchmarks/settings.py`` of its own commit.
"""

from __future__ import annotations

import shutil
import subprocess
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO, Any, Final

import psycopg

from .context import Context
from .database import database
from .peers.probe import VARIABLE
from .processes import CHECKOUT, ask, python, running, wait_until
from .turns import Figure, ratio_of, take_turns, time_sliced
from .usage import HAS_PROC, cpu_seconds, exact_seconds, is_postgres, main_thread_seconds

#: Functions of stopwatch.py.
_STEPS: Final = ("enqueue", "enqueue_in_atomic", "enqueue_in_bulk", "claim", "complete", "wake_up")

_COLUMNS: Final = ("what", "old", "new", "ratio", "margin")

_BACKENDS: Final = """
SELECT pid FROM pg_stat_activity
WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""

_COPY_SCHEDULE: Final = """
INSERT INTO cron_schedules
SELECT copy.*
FROM cron_schedules AS first, generate_series(2, %s::integer) AS tenant, jsonb_populate_record(
    first, jsonb_build_object('id', nextval('cron_schedules_id_seq'), 'tenant_id', tenant)
) AS copy
"""

#: Makes every schedule a daily one for the current minute, which has not fired.
_MAKE_DUE: Final = """
WITH forgotten AS (DELETE FROM cron_runs)
UPDATE cron_schedules
SET cron_expression = to_char(now() AT TIME ZONE timezone, 'FMMI FMHH24 * * *'),
    active_since = now() - interval '1 hour', last_slot_at = NULL, next_run_at = now()
RETURNING now()
"""

_IS_BUSY: Final = """
SELECT EXISTS (SELECT FROM jobs_active)
    OR EXISTS (SELECT FROM cron_schedules WHERE last_slot_at IS NULL)
"""

_RATE_SINCE: Final = """
SELECT count(*) / extract(epoch FROM max(completed_at) - min(created_at))::float8
FROM jobs_completed WHERE completed_at > %s AND status = 'completed'
"""

_RATE_OF_ORDERS: Final = """
SELECT (count(saved_at) - 1) / extract(epoch FROM max(saved_at) - min(saved_at))::float8
FROM benchmarks_order
"""


class Side:
    """A checkout with a database and a stopwatch process, as long as ``stack`` lasts."""

    def __init__(self, stack: ExitStack, checkout: Path, url: str) -> None:
        self.url = url
        self._checkout = checkout
        # On both sides, only a worker with --maintain runs maintenance.
        manual = (checkout / "docs/reference/commands.md").read_text(encoding="utf-8")
        self._options = ["--no-maintain"] if "--no-maintain" in manual else []
        self._variables = {
            "DATABASE_URL": url,
            "DJANGO_SETTINGS_MODULE": "benchmarks.settings",
            VARIABLE: f"{stack.enter_context(TemporaryDirectory())}/waits",
        }
        stopwatch = running(
            python("-m", "benchmarks.stopwatch"),
            environment=self._variables,
            output=subprocess.PIPE,
            checkout=checkout,
        )
        self.producer = stack.enter_context(stopwatch)
        self.time = partial(ask, self.producer)

    def worker(
        self, *options: str, log: IO[str] | None = None
    ) -> AbstractContextManager[subprocess.Popen[str]]:
        """Run a worker during a block. With a ``log``, it writes a line there for each job."""
        return running(
            python("-m", "django", "pgjobs_worker", *self._options, *options),
            environment=self._variables | ({"BENCHMARK_LOG_LEVEL": "INFO"} if log else {}),
            output=log,
            checkout=self._checkout,
        )


Sides = Mapping[str, Side]


def run(context: Context) -> None:
    """Measure, print and record the ratios."""
    cases = context.cases_of(CASES)
    revision = context.revision or "HEAD"
    with ExitStack() as stack:
        old = stack.enter_context(checked_out(revision, "stopwatch.py"))
        sides = {
            name: Side(stack, checkout, stack.enter_context(database(context.server_url, name)))
            for name, checkout in (("old", old), ("new", CHECKOUT))
        }
        for case in cases:
            for side in sides.values():
                side.time("clear")
            with ExitStack() as workers:
                _CASES.get(case, partial(_compare_step, case))(context, sides, workers)
    if "revisions" in context.report.results:
        title = f"revisions: jobs/s of the working tree and of {revision}"
        context.report.print_table("revisions", f"{title} (goal: ratio ≥ 0.97)", _COLUMNS)
    if "revisions_cpu" in context.report.results:
        context.report.print_table(
            "revisions_cpu", "revisions: CPU per job, in microseconds", _COLUMNS
        )


def _compare_step(step: str, context: Context, sides: Sides, stack: ExitStack) -> None:
    if step == "wake_up":
        for side in sides.values():
            stack.enter_context(side.worker())
    ways = {name: partial(side.time, step) for name, side in sides.items()}
    context.report.add("revisions", _row(step, take_turns(ways, context.pick(80, 15))))


def _compare_workers(context: Context, sides: Sides, stack: ExitStack) -> None:
    turns = _take_turns_in_pairs(context, sides, stack, _start_suspended_worker, rounds=40)
    context.report.add("revisions", _row("worker", turns))


def _start_suspended_worker(side: Side, stack: ExitStack) -> Callable[[], float]:
    """Keep a worker until ``stack`` closes, and return a function that lets it run for a turn."""
    worker = stack.enter_context(side.worker())
    return stack.enter_context(time_sliced(worker, side.url))


def _compare_cpu(context: Context, sides: Sides, stack: ExitStack) -> None:
    ways = {}
    for name, side in sides.items():
        connection = stack.enter_context(psycopg.connect(side.url, autocommit=True))
        if not is_postgres(connection.info.backend_pid):
            print("revisions: cpu is left out, it needs Linux and a server on this machine")
            return
        worker = stack.enter_context(side.worker("--maintain"))
        ways[name] = partial(_cpu_per_job, side, worker.pid, connection)
    turns = take_turns(ways, context.pick(40, 15))
    for what in turns["new"][0]:
        costs = {name: [turn[what] for turn in turns[name]] for name in turns}
        context.report.add("revisions_cpu", _row(what, costs))


def _cpu_per_job(side: Side, worker: int, connection: psycopg.Connection[Any]) -> dict[str, float]:
    """Return the microseconds that each job of one turn costs, from its enqueue to its history."""

    def read() -> dict[tuple[str, int], float]:
        backends = connection.execute(_BACKENDS).fetchall()
        return {
            ("producer", 0): main_thread_seconds(side.producer.pid),
            ("worker", 0): cpu_seconds(worker),
            **{("server", pid): main_thread_seconds(pid) for (pid,) in backends},
        }

    before, jobs = read(), side.time("enqueue_for_tenants")
    wait_until(lambda: not connection.execute("SELECT FROM jobs_active LIMIT 1").rowcount)
    costs = defaultdict[str, float](float)
    for key, seconds in read().items():
        costs[key[0]] += (seconds - before.get(key, 0.0)) / jobs * 1e6
    return {**costs, "total": sum(costs.values())}


def _take_turns_in_pairs(
    context: Context,
    sides: Sides,
    stack: ExitStack,
    start: Callable[[Side, ExitStack], Callable[[], Figure]],
    *,
    rounds: int,
) -> dict[str, list[Figure]]:
    """Return each side's figures from several pairs of workers, which ``start`` starts.

    Two processes of the same code can differ by 4% for as long as they run.
    """
    turns = defaultdict[str, list[Figure]](list)
    for _ in range(context.pick(8, 1)):
        with stack:
            ways = {name: start(side, stack) for name, side in sides.items()}
            for name, figures in take_turns(ways, rounds).items():
                turns[name] += figures
    return turns


def _compare_orm_jobs(context: Context, sides: Sides, stack: ExitStack) -> None:
    if not HAS_PROC:
        print("revisions: orm is left out, it needs Linux")
        return
    turns = _take_turns_in_pairs(context, sides, stack, _start_orm_worker, rounds=15)
    rates = {name: [rate for rate, _ in turns[name]] for name in turns}
    costs = {name: [cost for _, cost in turns[name]] for name in turns}
    context.report.add("revisions", _row("orm", rates))
    context.report.add("revisions_cpu", _row("worker, orm", costs))


def _start_orm_worker(side: Side, stack: ExitStack) -> Callable[[], tuple[float, float]]:
    """Run a worker until ``stack`` closes, and return a function that measures one burst on it."""
    connection = stack.enter_context(psycopg.connect(side.url, autocommit=True))
    log = stack.enter_context(TemporaryFile("w"))  # noqa: SIM115
    worker = stack.enter_context(side.worker(log=log))
    return partial(_run_orm_jobs, side, worker.pid, connection)


def _run_orm_jobs(
    side: Side, worker: int, connection: psycopg.Connection[Any]
) -> tuple[float, float]:
    """Return the jobs/s of one burst, and the worker's microseconds of CPU time per job."""
    before = exact_seconds(worker)
    jobs = side.time("enqueue_orders")
    wait_until(lambda: not connection.execute("SELECT FROM jobs_active LIMIT 1").rowcount)
    cost = (exact_seconds(worker) - before) / jobs * 1e6
    ((rate,),) = connection.execute(_RATE_OF_ORDERS).fetchall()
    return float(rate), cost


def _compare_schedules(context: Context, sides: Sides, stack: ExitStack) -> None:
    start = partial(_start_scheduler, count=context.pick(10_000, 1_000))
    turns = _take_turns_in_pairs(context, sides, stack, start, rounds=4)
    context.report.add("revisions", _row("schedules", turns))


def _start_scheduler(side: Side, stack: ExitStack, *, count: int) -> Callable[[], float]:
    """Run a worker until ``stack`` closes, and return a function that fires the schedules."""
    connection = stack.enter_context(psycopg.connect(side.url, autocommit=True))
    side.time("put_schedule")
    connection.execute(_COPY_SCHEDULE, [count])
    stack.callback(connection.execute, "DELETE FROM cron_schedules")
    stack.enter_context(side.worker("--maintain"))
    return partial(_rate_of_schedules, connection)


def _rate_of_schedules(connection: psycopg.Connection[Any]) -> float:
    """Make all schedules due, and return the jobs/s from the first enqueue to the last end."""
    ((began,), *_) = connection.execute(_MAKE_DUE).fetchall()
    wait_until(lambda: connection.execute(_IS_BUSY).fetchone() == (False,))
    ((rate,),) = connection.execute(_RATE_SINCE, [began]).fetchall()
    return float(rate)


_CASES: Final[Mapping[str, Callable[[Context, Sides, ExitStack], None]]] = {
    "cpu": _compare_cpu,
    "worker": _compare_workers,
    "orm": _compare_orm_jobs,
    "schedules": _compare_schedules,
}
CASES: Final = (*_STEPS, *_CASES)


def _row(what: str, figures: Mapping[str, Sequence[float]]) -> dict[str, Any]:
    row = {"what": what} | {name: median(values) for name, values in figures.items()}
    return row | ratio_of(figures["new"], figures["old"])


@contextmanager
def checked_out(revision: str, *patterns: str) -> Iterator[Path]:
    """Yield a folder with the files of a revision, and these files of today's benchmarks."""
    with TemporaryDirectory() as directory:
        folder = Path(directory)
        archive = folder / "revision.zip"
        command = ["git", "archive", "--output", str(archive), revision]
        subprocess.run(command, cwd=CHECKOUT, check=True)
        shutil.unpack_archive(archive, folder)
        for pattern in patterns:
            for path in CHECKOUT.glob(f"benchmarks/{pattern}"):
                copy = folder / path.relative_to(CHECKOUT)
                copy.parent.mkdir(exist_ok=True)
                shutil.copy(path, copy)
        yield folder
