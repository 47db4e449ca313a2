"""List the statements of the workload, and play a case."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain
from time import monotonic, sleep

from django.db import transaction

from tests.fix_workers import PATIENCE
from tests.outages import jobs
from tests.outages.cases import BEFORE, DJANGO, LOST, MAINTENANCE, STANDBY, WORKER, Point
from tests.outages.verdict import judge
from tests.outages.workload import PARTITIONS, PARTS, Expected

#: What a failure of these does depends on the job, so each part that sends them has its cases.
PER_PART = {"claim_jobs", "complete_jobs", "end_attempts"}

#: A part is played until its case fires. Each try holds the handlers for up to this many seconds,
#: for a statement that is sent on a timer.
HOLDS = (0, 0, 1.5, 0, 0, 6, 0, 0)

#: Seconds that an outage goes on if the sender doesn't try again.
RETRY_WITHIN = 0.25

#: The last statement of the first pass over the maintenance services.
END_OF_PASS = "list_unfit_indexes"

UNFINISHED = "SELECT job_name, status::text, attempt FROM jobs_active"
IS_DONE = "SELECT NOT EXISTS (SELECT FROM jobs_active) AND count(*) >= %s FROM jobs_completed"

#: Skip the delay of a job that was requeued because of the outage.
HURRY = """
UPDATE jobs_active SET scheduled_at = now()
WHERE status = 'retryable' AND scheduled_at - now() BETWEEN '0.1 seconds' AND '30 seconds'
"""


class Broken(Exception):
    """A promise was broken."""


class Round:
    """One run of a part of the workload, with the outage of a case or without one.

    Args:
        patience: the seconds after which something counts as stuck.
        seconds: the shortest duration of the outage.
    """

    process: str

    def __init__(self, site, part, case=None, *, patience=PATIENCE, seconds=0.0):
        self._site, self._part, self._case = site, part, case
        self._patience, self._seconds = patience, seconds
        self._injector = site.injectors[self.process]
        self._expected = []
        self.has_fired = False

    def play(self, *, restarts, hold=0):
        """Run the part, and return the statements that the process has sent.

        With ``restarts``, the process is a new one, and is stopped unless the case has fired.

        Raises:
            Broken: with a sentence for each problem.
        """
        site = self._site
        if restarts:
            site.kill(self.process)
        site.clear()
        for injector in site.injectors.values():
            injector.arm(self._case)
        with site.holding_handlers():
            with transaction.atomic():
                self._expected = PARTS[self._part]()
            self._start(hold)
        self._wait_for_jobs()
        if restarts and not self.has_fired:
            self._stop(self.process)
        elif self._injector.disarm():
            self._check_recovery()
        events = site.ledger.read_text().splitlines()
        if problems := list(judge(site.connection, events, self._expected)):
            raise Broken("; ".join(problems))
        return list(self._injector.sent)

    def _start(self, hold):
        """Start the processes, while the handlers are held."""
        raise NotImplementedError

    def _check_recovery(self):
        """Check that the process works again after the outage."""
        raise NotImplementedError

    def _hold(self, seconds):
        until = monotonic() + seconds
        while not self._injector.has_fired and monotonic() < until:
            sleep(0.015)

    def _wait_for_jobs(self):
        connection = self._site.connection
        # A task enqueues the next before it ends, but a schedule's jobs come out of nowhere.
        count = sum(expected.jobs for expected in self._expected if not expected.task)

        def is_done():
            if self.has_fired:
                connection.execute(HURRY)
            return connection.execute(IS_DONE, [count]).fetchone()[0]

        self._wait(is_done, "jobs are stuck or lost")

    def _stop(self, name):
        site = self._site
        site.ask_to_stop(name)
        self._wait(lambda: site.exit_codes().get(name) == 0, f"the {name} does not stop")
        site.kill(name)

    def _wait(self, condition, problem):
        deadline = monotonic() + self._patience + self._seconds
        while True:
            codes, is_met = self._site.exit_codes(), condition()
            if self._injector.has_fired and not self.has_fired:
                self._ride_out()
            elif is_met:
                return
            elif codes:
                raise Broken(f"a process has exited: {codes}")
            elif monotonic() > deadline:
                raise Broken(f"{problem}: {self._site.connection.execute(UNFINISHED).fetchall()}")
            else:
                sleep(0.015)

    def _ride_out(self):
        """End the outage once the sender has run into it twice, or has had the time to."""
        self.has_fired = True
        if self._case.kind != LOST:
            sleep(self._seconds)
            deadline = monotonic() + RETRY_WITHIN
            while self._injector.refusals < 2 and monotonic() < deadline:
                sleep(0.005)
        if self._case.kind == STANDBY:
            self._site.lose_unlogged_tables()
        self._injector.recover()


class WorkerRound(Round):
    """A round that watches the worker."""

    process = WORKER

    def _start(self, hold):
        self._site.start(MAINTENANCE)
        self._site.start(WORKER)
        self._hold(hold)

    def _check_recovery(self):
        jobs.plain.enqueue(label="afterward")
        self._expected.append(Expected("afterward"))
        self._wait_for_jobs()


class MaintenanceRound(Round):
    """A round that watches a new maintenance process, whose first pass runs every service.

    It starts while a handler is held, so that it finds the same jobs every time.
    """

    process = MAINTENANCE

    def _start(self, hold):
        site = self._site
        site.start(WORKER)
        self._wait(
            lambda: site.ledger.read_text() or not site.connection.execute(UNFINISHED).rowcount,
            "no job starts",
        )
        site.start(MAINTENANCE)
        self._wait(lambda: self.has_fired or self._has_sent(END_OF_PASS), "maintenance is stuck")
        self._hold(hold)
        if self._injector.has_fired and self._case.when == BEFORE:
            name = self._case.point.statement.name
            self._wait(lambda: self._has_sent(name), "maintenance does not retry")

    def _check_recovery(self):
        self._wait(lambda: self._has_sent(END_OF_PASS, "stage_jobs"), "maintenance is stuck")
        count = self._site.connection.execute
        self._wait(lambda: count(PARTITIONS).rowcount >= 2, "a partition is missing")

    def _has_sent(self, *names):
        return any(statement.name in names for statement in self._injector.sent)


def list_points(site, parts):
    """Run each part without an outage, and return the best part for each statement."""
    # Only the first maintenance process of a database finds no partitions.
    MaintenanceRound(site, "plain").play(restarts=True)
    candidates = {}
    for part in parts:
        for point in _points_of(site, part):
            statement = point.statement
            is_per_part = statement.sender == DJANGO or statement.name in PER_PART
            candidates.setdefault((statement, is_per_part and part), []).append(point)
    points = [
        max(found, key=lambda point: (point.statement.has_rows, not point.needs_restart))
        for found in candidates.values()
    ]
    return sorted(points, key=lambda point: (parts.index(point.part), str(point.statement)))


def _points_of(site, part):
    for statement in MaintenanceRound(site, part).play(restarts=True):
        yield Point(part, statement, needs_restart=True)
    if part == "partitions":
        return
    runs = [WorkerRound(site, part).play(restarts=restarts) for restarts in (False, False, True)]
    for statement in chain(*runs):
        alike = [[one.has_rows for one in run if one == statement] for run in runs]
        has_rows = all(any(rows) for rows in alike if rows)
        yield Point(part, replace(statement, has_rows=has_rows), needs_restart=not all(alike))


def play_case(site, case, **options):
    """Play a case, and return whether its outage was injected.

    Raises:
        Broken: a promise was broken.
    """
    point = case.point
    is_worker = point.statement.process == WORKER
    for number, hold in enumerate(HOLDS):
        played = (WorkerRound if is_worker else MaintenanceRound)(
            site, point.part, case, **options
        )
        played.play(restarts=point.needs_restart or number > 2, hold=hold)
        if played.has_fired:
            return True
    return False
