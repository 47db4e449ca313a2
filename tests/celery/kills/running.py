"""Send the workflows, kill workers until all have ended, and compare the ledger with the plan."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from time import monotonic
from typing import Any

import psycopg

from tests import ledger
from tests.rig.site import Site

#: The steps of a workflow: two in a chain, a header of six, its body, and one more.
STEPS, HEADER, BODY = range(10), range(2, 8), 8

#: Give up if no task has run for this many seconds.
_PATIENCE = 120

#: A worker may run this many tasks before it is killed, so that a slow machine makes progress too.
_SPARED = 20

_WAS_INTERRUPTED = "id IN (SELECT job_id FROM job_attempts WHERE outcome = 'lost')"

#: A worker is killed just after it has run a task. If that keeps being the same one, as near the
#: end of a run, the task can't be told from one that kills its workers.
_IS_POISON_PILL = """
    error_class = 'django_pgjobs.exceptions.PoisonPill' AND 3 <= (
        SELECT count(*) FROM job_attempts WHERE job_id = jobs_completed.id AND outcome = 'lost'
    )
"""


@dataclass(frozen=True)
class Report:
    """What happened. A run is the workflow, the step and its result.

    Attributes:
        interrupted: The workflows that had a task in a worker when that was lost.
        failed: The workflows that have a dead job.
        poisoned: Those whose job is dead as a poison pill, after at least three lost attempts.
    """

    acks_late: bool
    interrupted: set[int]
    failed: set[int]
    poisoned: set[int]
    runs: list[tuple[int, ...]]
    planned: set[tuple[int, ...]]
    kills: int
    restarts: int
    seconds: float
    lost_attempts: int
    dead_jobs: int
    unfinished_jobs: int

    @property
    def missing(self) -> set[tuple[int, ...]]:
        return self.planned - set(self.runs)

    @property
    def wrong(self) -> set[tuple[int, ...]]:
        return set(self.runs) - self.planned

    @property
    def broken(self) -> set[int]:
        """The workflows with a repeat or a loss that Celery's rules don't allow.

        A kill may repeat a task with ``acks_late``. It may end one without, which must be visible.
        """
        repeated = {run[0] for run, times in Counter(self.runs).items() if times > 1}
        incomplete = {run[0] for run in self.missing} | self.failed
        if self.acks_late:
            return (incomplete - self.poisoned) | (repeated - self.interrupted)
        return repeated | (incomplete - (self.interrupted & self.failed))

    @property
    def is_clean(self) -> bool:
        has_stray_deaths = self.acks_late and self.dead_jobs > len(self.poisoned)
        return not (self.broken or self.wrong or has_stray_deaths or self.unfinished_jobs)


class Fleet:
    """The running workers, and how many tasks each has run."""

    def __init__(self, launcher: subprocess.Popen[str], size: int) -> None:
        self._launcher = launcher
        self._runs = {self._start(): 0 for _ in range(size)}
        self.kills = 0

    def _start(self) -> int:
        print(file=self._launcher.stdin, flush=True)
        return int(self._launcher.stdout.readline())

    def note_runs(self, lines: list[dict[str, Any]]) -> tuple[int, int] | None:
        """Count lines of the ledger; return a busy worker and the process that runs its tasks."""
        busy = {}
        for line in lines:
            pids = line["pids"]
            for worker in self._runs.keys() & pids:
                self._runs[worker] += 1
                busy[worker] = pids[0]
        oldest = next((w for w in self._runs if w in busy and self._runs[w] >= _SPARED), None)
        return None if oldest is None else (oldest, busy[oldest])

    def kill(self, worker: int, runner: int) -> None:
        """Kill a worker in the middle of its tasks, and start another."""
        for pid in {worker, runner}:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        del self._runs[worker]
        self._runs[self._start()] = 0
        self.kills += 1


def plan(workflow: int) -> set[tuple[int, ...]]:
    """Return the runs of a workflow."""
    header = {step: workflow + 1 + step for step in HEADER}
    body = sum(header.values()) + BODY
    values = {0: workflow, 1: workflow + 1, **header, BODY: body, BODY + 1: body + BODY + 1}
    return {(workflow, step, value) for step, value in values.items()}


def run_kills(
    url: str,
    folder: Path,
    *,
    tasks: int,
    worker: str,
    workers: int,
    pool: str = "prefork",
    acks_late: bool = True,
    most_kills: int = sys.maxsize,
    restarts: Sequence[Callable[[], None]] = (),
) -> Report:
    """Run the tasks in a migrated database. Each second, kill a worker that is running some.

    Each of ``restarts`` restarts the database. They are called at equal shares of the tasks.
    """
    workflows = tasks // len(STEPS)
    environment = {
        "DJANGO_SETTINGS_MODULE": "tests.celery.kills.settings",
        "KILLS_ACKS_LATE": str(acks_late),
        "KILLS_POOL": pool,
        # Otherwise each new worker would compile its modules again.
        "PYTHONDONTWRITEBYTECODE": "",
    }
    with ExitStack() as stack:
        site = stack.enter_context(closing(Site(folder, url, environment=environment)))
        connection = stack.enter_context(site.connect())

        def count(source: str) -> int:
            return connection.execute(f"SELECT count(*) FROM {source}").fetchone()[0]

        launcher = site.start(
            worker,
            module=f"{__package__}.launcher",
            name="workers",
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        # That closes its pipes.
        stack.enter_context(launcher.popen)
        stack.callback(launcher.kill_group)
        # Celery's worker has to do without a maintenance process.
        if worker == "pgjobs_worker":
            site.start("pgjobs_maintain")
        site.drive(f"{__package__}.tasks", str(workflows))
        fleet = Fleet(launcher.popen, workers)
        lines = ledger.follow(site.ledger)
        began = due = last_run = monotonic()
        ran = restarted = 0
        while count("(SELECT FROM jobs_active LIMIT 1) AS job"):
            Event().wait(0.05)
            new = next(lines)
            last_run = monotonic() if new else last_run
            if monotonic() - last_run > _PATIENCE:
                break
            victim = fleet.note_runs(new)
            if victim and fleet.kills < most_kills and monotonic() >= due:
                fleet.kill(*victim)
                due = max(due + 1, monotonic() + 0.5)
            ran += len(new)
            if restarted < min(len(restarts), ran * (len(restarts) + 1) // tasks):
                connection.close()
                restarts[restarted]()
                restarted += 1
                connection = stack.enter_context(site.connect())
        return Report(
            acks_late=acks_late,
            interrupted=_find_workflows(connection, _WAS_INTERRUPTED),
            failed=_find_workflows(connection, "status <> 'completed'"),
            poisoned=_find_workflows(connection, _IS_POISON_PILL),
            runs=[tuple(line["run"]) for line in ledger.read(site.ledger)],
            planned={run for workflow in range(workflows) for run in plan(workflow)},
            kills=fleet.kills,
            restarts=restarted,
            seconds=monotonic() - began,
            lost_attempts=count("job_attempts WHERE outcome = 'lost'"),
            dead_jobs=count("jobs_completed WHERE status <> 'completed'"),
            unfinished_jobs=count("jobs_active"),
        )


def _find_workflows(connection: psycopg.Connection[Any], condition: str) -> set[int]:
    rows = connection.execute(
        "SELECT (payload ->> 'body')::jsonb -> 0 -> 1 FROM jobs_completed "
        f"WHERE job_name = 'kills.add' AND {condition}"
    )
    return {workflow for (workflow,) in rows}
