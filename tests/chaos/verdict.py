"""Verdict of a chaos run: compare tables and logs with the ledger, and list broken promises."""

from __future__ import annotations

import re
import signal
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psycopg

from tests.chaos.gates import GateJudge
from tests.chaos.site import ChaosSite
from tests.invariants import check_invariants, make_ledger
from tests.ledger import Ledger, fill_enqueued, fill_executed, read_ledger
from tests.rig.processes import Process
from tests.rig.runs import end_run

#: How many log records a process may write per second of its life, plus a fixed allowance.
RECORDS_A_SECOND = 8
RECORDS_BESIDES = 100

#: Expected exits: graceful, isolated, crashed by a job, second signal, killed.
EXIT_CODES = {0, 1, 3, 128 + signal.SIGTERM, -signal.SIGKILL}

#: Why a worker exits with 1. A supervisor does so when one of its workers was killed.
ISOLATED = re.compile("reason=isolated|supervisor stopped: exit_code=1")

#: Signs of an error that nobody caught, and of one that was.
UNCAUGHT = re.compile("Traceback|CommandError|Exception in thread")
CAUGHT = re.compile(r"@ \S+ \S+ (ERROR|WARNING) (?!.*Exception in thread)", re.DOTALL)

#: Processes have no signal handler before they log "started" or after they log "stopped".
RUNNING = re.compile(r"(worker|maintenance|producer) started(?!.* stopped)", re.DOTALL)

#: Effects of an atomic job: the row that its success has left, and nothing else.
EFFECTS = """
SELECT coalesce(effects.job_id, finished.id), effects.claims, finished.claims, finished.status
FROM (
    SELECT job_id, array_agg(claim) AS claims FROM chaos_effects GROUP BY job_id
) AS effects
FULL JOIN (
    SELECT id, claims, status::text FROM jobs_completed WHERE job_name LIKE '%.transfer%'
) AS finished ON finished.id = effects.job_id
WHERE effects.claims IS DISTINCT FROM
    CASE WHEN finished.status = 'completed' THEN ARRAY[finished.claims] END
"""

#: Gaps between scheduled times of the catch-up schedule, which runs every second.
GAPS = """
SELECT slots.before, slots.slot_at
FROM (
    SELECT slot_at, lag(slot_at) OVER (ORDER BY slot_at) AS before
    FROM cron_runs
    WHERE schedule_id = (SELECT id FROM cron_schedules WHERE name = 'every second')
) AS slots
WHERE slots.slot_at <> slots.before + interval '1 second'
"""


@dataclass
class Verdict:
    """The result of a run.

    Attributes:
        problems: a sentence for each promise that was broken.
        figures: counts of events.
    """

    problems: list[str] = field(default_factory=list)
    figures: dict[str, Any] = field(default_factory=dict)

    def report(self, folder: Path) -> int:
        """Print the result of the run whose logs are in ``folder``, and return its exit code."""
        for name, figure in self.figures.items():
            print(f"  {name}: {figure}")
        for problem in self.problems:
            print(f"BROKEN: {problem}")
        print(f"{len(self.problems)} promises broken")
        return end_run(folder, has_passed=not self.problems)


def judge(
    site: ChaosSite,
    *,
    cancelled: Iterable[tuple[int, int, int]] = (),
    touched: Collection[int] = (),
) -> Verdict:
    """Check every guarantee after all jobs should have finished.

    Args:
        site: its workers may still run.
        cancelled: the promised cancellations, as in ``Chaos``.
        touched: jobs that an operator may have cancelled or redriven.
    """
    verdict = Verdict()
    ledger = read_ledger(site.ledger)
    with site.connect() as connection:
        orders = {token for (token,) in connection.execute("SELECT token FROM chaos_orders")}
        gates = GateJudge(ledger, committed=orders, touched=touched)
        verdict.problems += gates.problems()[:10]
        verdict.figures["witnesses at gates"] = len(gates.witnesses)
        _judge_enqueues(verdict, connection, ledger, orders, cancelled)
        _judge_rows(verdict, connection, ledger)
        if verdict.problems:
            _keep_tables(connection, site.folder)
    judge_logs(verdict, site)
    return verdict


def judge_logs(verdict: Verdict, site: ChaosSite) -> None:
    """Check the logs and exit codes of all processes, and the server's log."""
    for process in site.processes():
        _judge_process(verdict, process)
    _judge_server(verdict, site)


def judge_kills(site: ChaosSite, enqueued: list[int]) -> Verdict:
    """Check that every one of some jobs was completed once.

    Args:
        site: its workers may still run.
        enqueued: every job that there is.
    """
    verdict = Verdict()
    ledger = read_ledger(site.ledger)
    with site.connect() as connection:
        make_ledger(connection)
        fill_enqueued(connection, enqueued)
        fill_executed(connection, ledger.events)
        _judge_rows(verdict, connection, ledger)
        if verdict.figures["finished"] != {"completed": len(enqueued)}:
            verdict.problems.append(f"not all were completed once: {verdict.figures['finished']}")
        # A job is released if it could neither start nor wait, because its row was locked.
        ended = verdict.figures["attempts that did not succeed"]
        others = ended.get("lost", 0) + ended.get("released", 0)
        (claims,) = connection.execute("SELECT sum(claims) FROM jobs_completed").fetchone() or (0,)
        if claims != len(enqueued) + others:
            verdict.problems.append(f"{claims} claims, but {len(enqueued)} + {others} attempts")
        for row in connection.execute("SELECT job_id, what FROM chaos_complaints").fetchmany(3):
            verdict.problems.append(f"a gate let through too many: {row}")
        if verdict.problems:
            _keep_tables(connection, site.folder)
    judge_logs(verdict, site)
    return verdict


def _judge_enqueues(
    verdict: Verdict,
    connection: psycopg.Connection[Any],
    ledger: Ledger,
    orders: Collection[str],
    cancelled: Iterable[tuple[int, int, int]],
) -> None:
    """Fill the ledger of the invariants, and resolve commits of unknown outcome."""
    committed: list[int] = []
    rolled_back: list[str] = []
    verdicts: Counter[str] = Counter()
    for token, enqueue in ledger.enqueues.items():
        state = enqueue.verdict
        if state == "intended":
            # It died or lost its connection in the commit: the row of its order decides.
            state = "committed" if token in orders else "rolled_back"
            verdicts[f"unknown, {state}"] += 1
        else:
            # A transaction that had only started cannot have committed.
            verdicts[state] += 1
        if state == "committed":
            committed += enqueue.jobs
        else:
            rolled_back.append(token)
        if (token in orders) != (state == "committed"):
            verdict.problems.append(f"the order {token} was {state}, but the table differs")
    make_ledger(connection)
    fill_enqueued(connection, committed, rolled_back)
    fill_executed(connection, ledger.events)
    with connection.cursor() as cursor:
        cursor.executemany(
            "INSERT INTO ledger.cancelled SELECT job, generation "
            "FROM (VALUES (%s, %s, %s)) AS promised (job, generation, claim) WHERE NOT EXISTS "
            "(SELECT FROM jobs_completed WHERE (id, claims, status) = (job, claim, 'completed'))",
            list(cancelled),
        )
    verdict.figures["enqueues"] = dict(verdicts)
    verdict.figures["enqueued"] = len(committed)


def _judge_rows(verdict: Verdict, connection: psycopg.Connection[Any], ledger: Ledger) -> None:
    connection.execute("ANALYZE")
    for violation in check_invariants(connection, ledger=True, quiet=True):
        verdict.problems.append(f"{violation.name}: {violation.rows}")
    for row in connection.execute(EFFECTS).fetchmany(3):
        verdict.problems.append(f"effects of an atomic job, not exactly once: {row}")
    for row in connection.execute(GAPS).fetchmany(3):
        verdict.problems.append(f"slots of a schedule that catches up, with a gap: {row}")
    left = connection.execute("SELECT id, status::text FROM jobs_active").fetchmany(3)
    if left:
        verdict.problems.append(f"jobs have not ended: {left}")
    counts = "SELECT {0}::text, count(*) FROM {1} GROUP BY 1 ORDER BY 1"
    finished = connection.execute(counts.format("status", "jobs_completed")).fetchall()
    verdict.figures["finished"] = dict(finished)
    attempts = connection.execute(counts.format("outcome", "job_attempts")).fetchall()
    verdict.figures["attempts that did not succeed"] = dict(attempts)
    ends = {(noted.job_id, noted.claim) for noted in ledger.events if noted.name == "end"}
    twice = Counter(job_id for job_id, _ in ends)
    verdict.figures["jobs whose handlers came to their end more than once"] = sum(
        count > 1 for count in twice.values()
    )
    (redriven,) = connection.execute("SELECT sum(generation) FROM jobs_completed").fetchone() or (
        0,
    )
    verdict.figures["redriven"] = redriven
    (fired,) = connection.execute("SELECT count(*) FROM cron_runs").fetchone() or (0,)
    verdict.figures["slots fired"] = fired


def _keep_tables(connection: psycopg.Connection[Any], folder: Path) -> None:
    """Copy the tables into files, before the server is removed."""
    for table in ("jobs_active", "jobs_completed", "job_attempts", "chaos_effects", "job_workers"):
        with (
            (folder / f"{table}.csv").open("wb") as file,
            connection.cursor() as cursor,
            cursor.copy(f"COPY (SELECT * FROM {table}) TO STDOUT (FORMAT csv, HEADER)") as copy,
        ):
            for block in copy:
                file.write(block)


def _judge_process(verdict: Verdict, process: Process) -> None:
    name, log, code = process.log.stem, process.output(), process.poll()
    is_fine = code is None or code in EXIT_CODES
    if not is_fine and (code != -signal.SIGTERM or RUNNING.search(log)):
        verdict.problems.append(f"{name} ended with {code}: {log[-2000:]}")
    if code == 1 and not ISOLATED.search(log):
        verdict.problems.append(f"{name} failed: {log[-2000:]}")
    for record in re.split(r"(?m)^(?=@ )", log):
        # Caught exceptions are logged as errors or warnings. Any other traceback was uncaught.
        if UNCAUGHT.search(record) and not CAUGHT.match(record):
            verdict.problems.append(f"{name}: {record[-3000:]}")
    records = len(re.findall(r"(?m)^@ ", log))
    # The reaper may log each lost attempt once. Their number grows with the kills, not with time.
    lost_attempts = set(re.findall(r" attempt lost: .*", log))
    bound = RECORDS_BESIDES + RECORDS_A_SECOND * process.age + len(lost_attempts)
    if records > bound:
        verdict.problems.append(f"{name} wrote {records} records in {process.age:.0f} s")


def _judge_server(verdict: Verdict, site: ChaosSite) -> None:
    servers = [*site.former_servers, site.server]
    log = "".join(one.log_path.read_text(encoding="utf-8", errors="replace") for one in servers)
    errors = Counter(
        re.sub(r"\d+|\"[^\"]*\"", "…", error)
        for error in re.findall(r"(?:ERROR|PANIC):  (.*)", log)
    )
    verdict.figures["errors of the server"] = dict(errors.most_common())
    if any("deadlock detected" in error for error in errors):
        start = log.index("deadlock detected")
        verdict.problems.append(f"a deadlock: {log[start : start + 3000]}")
