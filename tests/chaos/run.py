"""Chaos run: inject faults, end them, wait until every job has finished, then check."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Event
from time import monotonic

from tests.chaos.acts import Chaos
from tests.chaos.faults import Fault, rolling_upgrade
from tests.chaos.site import ChaosSite, Place, site
from tests.chaos.verdict import Verdict, judge, judge_kills
from tests.ledger import read_ledger
from tests.reports import observer
from tests.reports.invariant import find_misreports, keep_ends
from tests.rig.packages import copy_revision
from tests.rig.processes import wait_until
from tools.machine import command_line

#: Seconds for all jobs to finish after the faults: far more than it takes on an idle machine.
DRAIN = 300.0

#: How long to watch idle workers, in seconds, and the most CPU that they may use.
REST = 1.0
REST_AT_MOST = 0.5

#: Seconds within which the children of a killed process must exit.
SURVIVE = 20.0

#: One runs every second and catches up on missed runs. The other skips overlapping runs.
SCHEDULES = """
INSERT INTO cron_schedules (name, job_name, cron_expression, catch_up, overlap)
VALUES ('every second', 'tests.chaos.jobs.tick', '* * * * * *', 'catch_up', 'allow'),
    ('one at a time', 'tests.chaos.jobs.tick', '* * * * * *', 'skip', 'skip')
"""
END_SCHEDULES = "UPDATE cron_schedules SET enabled = false"

#: Of each worker, as in tests.chaos.settings.
CONCURRENCY = 8

#: In longer kill runs, workers are forked: starting one every second takes a whole CPU.
FORKS_BEYOND = 120

#: Enough attempts for a job whose worker is killed again and again.
PACED = """
INSERT INTO jobs_active
    (epoch, created_at, scheduled_at, status, job_name, max_attempts, payload)
SELECT jobs_epoch.last_value, now(), now(), 'pending', 'tests.chaos.jobs.paced', 100,
    jsonb_build_object('milliseconds', %s::integer)
FROM jobs_epoch, generate_series(1, %s)
RETURNING id
"""

#: Jobs per limit key, and per ten groups. A killed worker blocks its gates until its lease
#: expires, so with too few gates a long run would mostly stall.
JOBS_A_KEY = 1_000

#: Jobs at gates: a third has a limit, the others are in groups.
GATED = """
WITH enqueued AS (
    INSERT INTO jobs_active (epoch, created_at, scheduled_at, status, job_name, max_attempts,
        queue_name, group_key, payload)
    SELECT jobs_epoch.last_value, now(), now(), 'pending',
        'tests.chaos.jobs.' || CASE WHEN n %% 3 = 0 THEN 'limited' ELSE 'ordered' END, 100, 'bulk',
        CASE WHEN n %% 3 > 0 THEN (n / 3 %% %(groups)s)::text END,
        CASE WHEN n %% 3 = 0 THEN jsonb_build_object('key', n / 3 %% %(keys)s,
                'milliseconds', %(milliseconds)s::integer)
            ELSE jsonb_build_object('key', n / 3 %% %(groups)s, 'number', row_number()
                OVER (PARTITION BY n %% 3 > 0, n / 3 %% %(groups)s ORDER BY n)) END
    FROM jobs_epoch, generate_series(1, %(jobs)s) AS n
    ORDER BY n
    RETURNING id, group_key
),
placed AS (
    INSERT INTO job_places (gate, job_id)
    SELECT 'group 0/' || group_key, id FROM enqueued WHERE group_key IS NOT NULL ORDER BY id
)
SELECT id FROM enqueued
"""

#: What the handlers of these jobs check and write.
GATED_TABLES = """
CREATE TABLE chaos_complaints (job_id bigint, what text);
CREATE TABLE chaos_lines (key integer PRIMARY KEY, number integer)
"""
LINES = "INSERT INTO chaos_lines SELECT key, 0 FROM generate_series(0, %s) AS key"

#: A killed leader would delay the drain for the rest of its term.
FREE_LEADERSHIP = "UPDATE maintenance_leader SET expires_at = now()"


def run_chaos(
    folder: Path,
    faults: Sequence[Fault],
    *,
    seed: int,
    seconds: float,
    flood: bool = False,
    upgrade_from: str = "",
    preloads: bool = False,
) -> Verdict:
    """Inject all ``faults``, then check that no promise was broken.

    Args:
        folder: an empty directory for the logs and the ledger.
        faults: to inject.
        seed: of the producers.
        seconds: from the first job to the end of the faults.
        flood: producers enqueue as many jobs as the workers can do, and none that harms them.
        upgrade_from: a git revision. All processes start with its package, on the current schema,
            and are replaced one by one.
        preloads: workers get ``--preload``. Their template processes may be killed too.
    """
    producer = ("{name}", str(seed), "flood" if flood else "")
    with site(folder, workers=2, supervisors=1, producer=producer, preloads=preloads) as made:
        with made.connect() as connection:
            connection.execute(SCHEDULES)
            # Older releases report before the write, and a flood would be slowed down.
            if not (upgrade_from or flood):
                made.environment[observer.FOLDER] = str(folder)
                keep_ends(connection)
        if upgrade_from:
            previous = copy_revision(folder / "previous", upgrade_from)
            for place in made.places:
                place.code = previous
            upgrades = rolling_upgrade(seed, seconds, len(made.places))
            faults = sorted([*faults, *upgrades], key=lambda fault: fault.at)
        made.revive()
        wait_until(lambda: read_ledger(made.ledger).events, "the first job runs")
        chaos = Chaos(made)
        _rage(made, chaos, faults, seconds)
        chaos.heal()
        made.stop("producer")
        # The workers that have survived the faults owe their reports only while they run.
        misreports = _misreports(made)
        made.stop("worker", "maintenance")
        verdict = _end(made, chaos.cancelled, chaos.touched)
        verdict.problems += [one for one in misreports if one not in verdict.problems]
        verdict.figures["faults"] = dict(sorted(chaos.done.items()))
        return verdict


def run_zombies(folder: Path, *, mutant: str = "") -> Verdict:
    """Check the fences: workers that have lost their jobs finish them while others run them.

    Each of two jobs suspends the first worker that runs it, until another one does: the third.

    Args:
        folder: an empty directory for the logs and the ledger.
        mutant: of the workers, see tests.chaos.mutants.
    """
    with site(folder, workers=3, producer=("{name}", "1", "zombie", "1"), mutant=mutant) as made:
        # However long that takes.
        made.environment["PGJOBS_CHAOS_LOOKS"] = "240"
        for place in (*made.named("producer"), *made.named("maintenance")):
            made.start_at(place)
        wait_until(lambda: _committed(made) == 2, "both jobs are enqueued")
        made.stop("producer")
        for place in made.named("worker"):
            # Suspended inside a transaction of maintenance, it would block the reaper for 60 s.
            place.command += ("--no-maintain",)
            made.start_at(place)
        _let_a_zombie_finish(made)
        return _end(made)


def _let_a_zombie_finish(made: ChaosSite) -> None:
    """Mute the server for the first zombie until its handler ends.

    Otherwise its heartbeat can hear of the loss first, and interrupt the handler.
    """
    started, *_ = wait_until(lambda: read_ledger(made.ledger).events, "the first job runs")
    (proxy,) = (place.proxy for place in made.places if place.running.pid == started.pid)
    proxy.mute()
    ended = replace(started, name="end")
    wait_until(lambda: ended in read_ledger(made.ledger).events, "the zombie's handler ends")
    proxy.unmute()


def run_kills(folder: Path, *, jobs: int, kills: int, gated: bool = False) -> Verdict:
    """Kill one of four workers every second while they have jobs to do.

    Args:
        folder: an empty directory for the logs and the ledger.
        jobs: how many. They are slow enough to keep the workers busy until the last kill.
        kills: how many, one per second. Fewer if no job is left.
        gated: the jobs have a limit or belong to groups.
    """
    with site(folder, workers=4, maintenance=1, has_network=False) as made:
        # A new connection would cost many times as much as the job that needs it.
        made.environment["PGJOBS_CHAOS_CONN_MAX_AGE"] = "600"
        made.forks = kills > FORKS_BEYOND
        with made.connect() as connection:
            connection.execute(GATED_TABLES)
            if gated:
                keys = max(1, jobs // JOBS_A_KEY)
                connection.execute(LINES, [10 * keys])
                # A third of the jobs are slow, and run three at once per limit key.
                sizes = {
                    "keys": keys,
                    "groups": 10 * keys,
                    "milliseconds": 1000 * kills * 9 // jobs,
                }
                rows = connection.execute(GATED, {"jobs": jobs, **sizes}).fetchall()
            else:
                milliseconds = 1000 * kills * 4 * CONCURRENCY // jobs
                rows = connection.execute(PACED, [milliseconds, jobs]).fetchall()
        enqueued = [job_id for (job_id,) in rows]
        made.revive()
        wait_until(lambda: read_ledger(made.ledger).events, "the first job runs")
        began = monotonic()
        killed = kill_workers(made, kills)
        drain(made)
        verdict = judge_kills(made, enqueued)
        verdict.figures["kills"] = killed
        verdict.figures["seconds in all"] = round(monotonic() - began, 1)
        leave(made, verdict)
        return verdict


def kill_workers(made: ChaosSite, kills: int) -> str:
    """Kill a worker every second, until no job is left at the latest. Return a summary."""
    began, clock = monotonic(), Event()
    for number in range(1, kills + 1):
        while (wait := began + number - monotonic()) > 0:
            clock.wait(min(wait, 0.1))
        victim = wait_until(partial(_victim, made, number), "a worker may be killed")
        victim.running.kill()
        made.start_at(victim)
        if not (left := _unfinished(made)):
            break
        if number % 15 == 0:
            print(f"  after {number} kills: {left} jobs left", flush=True)
    return f"{number} in {monotonic() - began:.0f} s, with {left} jobs left then"


def _victim(made: ChaosSite, turn: int) -> Place | None:
    """Return the next worker that has jobs: those of a limit may all be with one of them.

    Workers with suspects come last: they take longer than a second to start a process for them.
    Skip a worker whose only job is a suspect, which would correctly be judged a poison pill.
    """
    with made.connect() as connection:
        rows = connection.execute(
            "SELECT split_part(locked_by, ':', 2)::int, count(*), bool_or(losses >= 2) "
            "FROM jobs_active WHERE locked_at IS NOT NULL GROUP BY 1"
        ).fetchall()
    jobs = {pid: count for pid, count, _ in rows}
    with_suspects = {pid for pid, _, has_suspects in rows if has_suspects}
    workers = deque(made.named("worker"))
    workers.rotate(-turn)
    if others := [one for one in workers if one.running.pid not in with_suspects]:
        return next((one for one in others if one.running.pid in jobs), others[0])
    crowded = [one for one in workers if jobs[one.running.pid] > CONCURRENCY // 2]
    return min(crowded, key=lambda one: one.running.age, default=None)


def _unfinished(made: ChaosSite) -> int:
    with made.connect() as connection:
        ((count,),) = connection.execute("SELECT count(*) FROM jobs_active")
    return int(count)


def _committed(made: ChaosSite) -> int:
    enqueues = read_ledger(made.ledger).enqueues.values()
    return sum(enqueue.verdict == "committed" for enqueue in enqueues)


def _end(
    made: ChaosSite, cancelled: Sequence[tuple[int, int, int]] = (), touched: Collection[int] = ()
) -> Verdict:
    """Wait until every job has finished, and check."""
    began = monotonic()
    drain(made)
    seconds = monotonic() - began
    verdict = judge(made, cancelled=cancelled, touched=touched)
    verdict.problems += _misreports(made)
    verdict.figures["processes"] = sum(1 for _ in made.processes())
    verdict.figures["seconds to drain"] = round(seconds, 1)
    _rest(made, verdict)
    leave(made, verdict)
    return verdict


def _misreports(made: ChaosSite) -> list[str]:
    if observer.FOLDER not in made.environment:
        return []
    with made.connect() as connection:
        found = find_misreports(connection, made.folder, has_outages=True)
    return [str(one) for one in found[:10]]


def _rage(made: ChaosSite, chaos: Chaos, faults: Sequence[Fault], seconds: float) -> None:
    began, clock = monotonic(), Event()
    for fault in faults:
        while (wait := fault.at - (monotonic() - began)) > 0:
            made.revive()
            clock.wait(min(wait, 0.1))
        chaos.do(fault)
    while monotonic() - began < seconds:
        made.revive()
        clock.wait(0.1)


def drain(made: ChaosSite) -> None:
    """Run fresh workers until every job has finished. Some jobs kill their worker."""
    with made.connect() as connection:
        connection.execute(END_SCHEDULES)
        connection.execute(FREE_LEADERSHIP)

        def is_empty() -> bool:
            for place in (*made.named("worker"), *made.named("maintenance")):
                if not place.is_alive:
                    made.start_at(place)
            row = connection.execute("SELECT NOT EXISTS (SELECT FROM jobs_active)").fetchone()
            return bool(row and row[0])

        deadline, clock = monotonic() + DRAIN, Event()
        while not is_empty() and monotonic() < deadline:
            clock.wait(0.1)


def _rest(made: ChaosSite, verdict: Verdict) -> None:
    """Check that an idle worker uses almost no CPU."""

    def have_started() -> bool:
        alive = (place for place in made.named("worker") if place.is_alive)
        return all("worker started" in place.running.output() for place in alive)

    # One may have been restarted just before the last job finished.
    wait_until(have_started, "the workers have started")
    before = {place.name: cpu_seconds(place.running.pid) for place in made.named("worker")}
    Event().wait(REST)
    for place in made.named("worker"):
        used = cpu_seconds(place.running.pid) - before[place.name]
        if used > REST * REST_AT_MOST:
            verdict.problems.append(f"{place.name} used {used:.2f} s in {REST:.0f} s of rest")


def leave(made: ChaosSite, verdict: Verdict) -> None:
    """Stop everything, and check that no process is left, not even children of killed ones."""
    made.stop("worker", "maintenance")
    deadline, clock = monotonic() + SURVIVE, Event()
    while (survivors := made.survivors()) and monotonic() < deadline:
        clock.wait(0.1)
    if survivors:
        names = [command_line(pid) for pid in survivors]
        verdict.problems.append(f"processes that nobody ends: {names}")


def cpu_seconds(pid: int) -> float:
    """Return the CPU time that a process has used, or 0.0 if it is unavailable."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0.0
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
