"""List the statements of the workload, and play a case."""

from __future__ import annotations

from dataclasses import replace
from operator import itemgetter
from time import monotonic, sleep

from django.db import transaction

from tests import ledger
from tests.outages import jobs
from tests.outages.cases import (
    BEFORE,
    DJANGO,
    LOST,
    MAINTENANCE,
    NEW_CONNECTION,
    NEW_PROCESS,
    STANDBY,
    WORKER,
    Point,
)
from tests.outages.verdict import judge
from tests.outages.workload import PARTITIONS, PARTS, Expected
from tests.rig.processes import PATIENCE

#: What a failure of these does depends on the job, so each part that sends them has its cases.
PER_PART = {"claim_jobs", "complete_jobs", "end_attempts"}

#: A part is played until its case fires. Each try holds the handlers for up to this many seconds,
#: for a statement that is sent on a timer.
HOLDS = (0, 0, 0.3, 1.2, 0, 6)

#: Seconds that an outage goes on if the sender doesn't try again.
RETRY_WITHIN = 0.25

#: A service that retries may have no reason to send these again.
OCCASIONAL = {"list_writers", "wake_idle_workers", "add_statistics", "count_minute"}
# The checks of schedules and roles at startup only warn, so they aren't repeated.
OCCASIONAL |= {"SELECT-cron_schedules"}
OCCASIONAL |= {"list_process_roles", "list_unprotected_tables", "may_maintain"}
# It is best effort, and skips locked rows too. Maintenance cancels an expired retry without it.
OCCASIONAL |= {"mark_retries"}
# It is only sent for a late schedule, which the scheduler may have fired by the next pass.
OCCASIONAL |= {"list_unplanned_schedules"}

#: The last statement of a pass over the maintenance services.
END_OF_PASS = "list_unfit_indexes"

UNFINISHED = "SELECT job_name, status::text, attempt FROM jobs_active"
CAN_START = "SELECT FROM jobs_active WHERE locked_by IS DISTINCT FROM 'crashed'"
IS_DONE = "SELECT NOT EXISTS (SELECT FROM jobs_active) AND count(*) >= %s FROM jobs_completed"

#: Skip the delay of a job that was requeued, and the grace period of a worker that is dead.
HURRY = """
UPDATE jobs_active SET scheduled_at = now()
WHERE status = 'retryable' AND scheduled_at - now() BETWEEN '0.1 seconds' AND '30 seconds';
UPDATE jobs_active SET lease_expires = now() WHERE locked_by = 'crashed' AND lease_expires > now()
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

    def play(self, *, needs="", hold=0):
        """Run the part, and return the statements that the process has sent.

        A new process is stopped at the end, unless the case has fired by then.

        Raises:
            Broken: with a sentence for each problem.
        """
        site, restarts = self._site, needs == NEW_PROCESS
        if restarts:
            site.kill(self.process)
        elif needs == NEW_CONNECTION:
            self._injector.drop(DJANGO)
        site.clear()
        for injector in site.injectors.values():
            injector.arm(None)
        # Let the worker become idle.
        sleep(min(hold, 1))
        with site.holding_handlers():
            self._start(hold)
        self._wait_for_jobs()
        if restarts and not self.has_fired:
            self._stop(self.process)
        elif self._injector.disarm():
            self._check_recovery()
        events = [(line["event"], line["label"]) for line in ledger.read(site.ledger)]
        if problems := list(judge(site.connection, events, self._expected)):
            raise Broken("; ".join(problems))
        return list(self._injector.sent)

    def _start(self, hold):
        """Enqueue, arm the injector and start the processes, while the handlers are held."""
        raise NotImplementedError

    def _check_recovery(self):
        """Check that the process works again after the outage."""
        raise NotImplementedError

    def _enqueue(self):
        with transaction.atomic():
            self._expected = PARTS[self._part]()

    def _hold(self, seconds):
        until = monotonic() + seconds
        while not self._injector.has_fired and monotonic() < until:
            sleep(0.015)

    def _wait_for_jobs(self):
        connection = self._site.connection
        # A task enqueues the next before it ends, but a schedule's jobs come out of nowhere.
        count = sum(expected.jobs for expected in self._expected if not expected.task)

        def is_done():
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
        self._injector.arm(self._case)
        self._enqueue()
        self._site.keep_running(MAINTENANCE)
        self._site.keep_running(WORKER)
        self._hold(hold)

    def _check_recovery(self):
        jobs.plain.enqueue(label="afterward")
        self._expected.append(Expected("afterward"))
        self._wait_for_jobs()


class MaintenanceRound(Round):
    """A round that watches a pass over all maintenance services, while a handler is held."""

    process = MAINTENANCE

    def _start(self, hold):
        site = self._site
        self._injector.arm(self._case)
        self._enqueue()
        site.keep_running(WORKER)
        self._wait(
            lambda: site.ledger.read_text() or not site.connection.execute(CAN_START).rowcount,
            "no job starts",
        )
        site.maintain()
        self._wait(
            lambda: any(END_OF_PASS in line for line in self._injector.trace),
            "maintenance is stuck",
        )
        self._hold(hold)
        if self._injector.has_fired and self._case.when == BEFORE and self._case.point.is_reliable:
            name = self._case.point.statement.name
            self._wait(
                lambda: name in OCCASIONAL or self._has_sent(name), "maintenance does not retry"
            )

    def _check_recovery(self):
        self._wait(lambda: self._injector.sent, "maintenance is stuck")
        count = self._site.connection.execute
        self._wait(lambda: count(PARTITIONS).rowcount >= 2, "a partition is missing")

    def _has_sent(self, name):
        return any(statement.name == name for statement in self._injector.sent)


def list_points(site, parts):
    """Run each part without an outage, and return the best part for each statement."""
    # A new database has no partitions, and a new worker doesn't keep its first Django connection.
    MaintenanceRound(site, "atomic").play()
    ranked = []
    for part in parts:
        ranked += _observe(MaintenanceRound(site, part), part, ["", ""])
        if part not in {"cron", "crash", "partitions"}:
            ranked += _observe(WorkerRound(site, part), part, [NEW_CONNECTION] * 2 + [""] * 2)
    if "plain" in parts:
        for kind in (MaintenanceRound, WorkerRound):
            ranked += _observe(kind(site, "plain"), "plain", [NEW_PROCESS] * 2)
    points = {}
    for _, point in sorted(ranked, key=itemgetter(0), reverse=True):
        statement = point.statement
        is_per_part = statement.sender == DJANGO or statement.name in PER_PART
        points.setdefault((statement, is_per_part and point.part), point)
    return sorted(points.values(), key=lambda one: (parts.index(one.part), str(one.statement)))


def _observe(played, part, needs_of_runs):
    """Yield each point with its rank: is it sent every time, does it find rows, is it cheap?"""
    runs = [(needs, played.play(needs=needs)) for needs in needs_of_runs]
    for needs, statements in runs:
        alike = [run for other, run in runs if other == needs]
        for statement in dict.fromkeys(statements):
            is_reliable = all(statement in run for run in alike)
            has_rows = all(any(one.has_rows for one in run if one == statement) for run in alike)
            # After an outage, a worker makes no handoff for a minute.
            to_repeat = NEW_PROCESS if statement.name.endswith("end_handoff") else needs
            point = Point(part, replace(statement, has_rows=has_rows), to_repeat, is_reliable)
            yield (is_reliable, needs != NEW_PROCESS, has_rows, not needs), point


def play_case(site, case, **options):
    """Play a case, and return whether its outage was injected.

    Raises:
        Broken: a promise was broken.
    """
    point = case.point
    is_worker = point.statement.process == WORKER
    for hold in HOLDS:
        played = (WorkerRound if is_worker else MaintenanceRound)(
            site, point.part, case, **options
        )
        played.play(needs=point.needs, hold=hold)
        if played.has_fired:
            return True
    return False
