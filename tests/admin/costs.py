"""What a page costs the database, according to the server's own log and statistics.

Times are the server process's CPU time, including planning. Other load on the machine affects that
less than wall-clock time.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

from django.db import connection, transaction

#: Django's own queries, and those that set a section's timeout.
NOT_COUNTED = re.compile(r'SAVEPOINT|limit_run_time|FROM "(django|auth)_|^SET |AS planned')

LOG_TO_CLIENT = """
    SET LOCAL max_parallel_workers_per_gather = 0;
    SET LOCAL client_min_messages = log;
    SET LOCAL log_min_duration_statement = 0;
    SET LOCAL log_statement_stats = on
"""

READ = """
    SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint,
        sum(pg_stat_get_xact_tuples_returned(oid)) FILTER (WHERE relkind = 'r')::bigint
    FROM pg_class
    WHERE relname ~ '^(jobs_active|jobs_completed|job_attempts|admin_audit_log|pgjobs_job_periods)'
"""

LOCKED = """
    SELECT relation AS planned FROM pg_locks JOIN pg_class ON pg_class.oid = relation
    WHERE pid = pg_backend_pid() AND relispartition AND relkind = 'r'
"""


class Budget(NamedTuple):
    """The most that a page may read. See ``Cost``."""

    rows: int
    partitions: int = 0
    #: Enough for one small partition.
    scanned: int = 5_000


#: Partitions of one table: those since two days ago, and all that 90 days need.
RECENT, ALL = 11, 99

#: By page name in ``Night.pages``, or by the first word of the name.
BUDGETS = {
    "overview": Budget(150_000, 2 * RECENT + 13),
    "queue": Budget(25_000, RECENT),
    # Seven tabs count unfinished jobs, and each count examines up to 12,000 rows.
    "jobs": Budget(100_000, ALL + RECENT),
    # No index has only these workflows, so their lists are searches.
    "jobs waiting": Budget(300_000, ALL + RECENT),
    "jobs retrying a step": Budget(300_000, ALL + RECENT),
    "search": Budget(420_000, 2 * ALL),
    "job": Budget(10_000, ALL + RECENT),
    "errors": Budget(80_000, 2 * ALL),
    "tenants": Budget(120_000, RECENT),
    "names": Budget(110_000),
    # Four searches of the job list.
    "tenant": Budget(650_000, 2 * ALL),
    # The newest unfinished jobs, and an index entry per tenant and partition.
    "tenants all": Budget(130_000, ALL),
    # The percentiles read up to 1,000 finished jobs of the last day or week.
    "name": Budget(112_000, 3),
    "name week": Budget(112_000, 9),
    "workers": Budget(200),
    "schedules": Budget(500, ALL),
    "failing schedules": Budget(500, ALL),
    "limits": Budget(25_000),
    "batches": Budget(25_000, RECENT + 3),
    "batch": Budget(5_000, RECENT),
    "confirm": Budget(110_000, ALL),
    # It also looks for the dependents that would be cancelled.
    "confirm cancel": Budget(220_000),
    # It also reads the sample jobs' attempts, to find the release in which they died. Around
    # midnight UTC, the first or last partition is so small that several statements scan it.
    "confirm redrive": Budget(110_000, ALL + RECENT, scanned=80_000),
    # The names of unfinished jobs aren't indexed, because every enqueue would pay for it.
    "confirm cancel by name": Budget(1_000_100, scanned=1_000_000),
    # Nor is the status of a waiting workflow, by id. The page stops this search after a second.
    "confirm replay": Budget(1_200_000),
    # Nor are a tenant's unfinished jobs in all states, and these state their exact number.
    "confirm offboard": Budget(1_100_000, ALL, scanned=1_050_000),
    "confirm erase tenant": Budget(1_100_000, ALL, scanned=1_050_000),
    "progress": Budget(10),
    "health": Budget(0),
    "pages": Budget(0),
    "log": Budget(1_300),
    "list": Budget(500, ALL),
    "form": Budget(500, ALL),
    # These count the waiting or blocked jobs.
    "list queues": Budget(65_000),
    "form limit": Budget(11_000),
    "form breaker": Budget(25_000, ALL),
}


def budget_of(page: str) -> Budget:
    """Return the budget of a page."""
    return BUDGETS.get(page) or BUDGETS[page.partition(" ")[0]]


@dataclass
class Cost:
    """The cost of one request.

    Attributes:
        statements: The text and the milliseconds of each statement.
        rows: Rows and index entries read from the tables that grow.
        scanned: How many of those were read by sequential scans.
        partitions: History partitions that the planner didn't prune.
    """

    statements: list[tuple[str, float]]
    rows: int
    scanned: int
    partitions: int

    def is_within(self, budget: Budget) -> bool:
        """Return whether no count exceeds a budget."""
        return all(getattr(self, name) <= most for name, most in budget._asdict().items())

    @property
    def milliseconds(self) -> float:
        """The time of all statements."""
        return sum(time for _, time in self.statements)


def cost_of(client, path) -> Cost:
    """Request a page, and return its cost."""
    log, planned = [], set()

    def note(notice):
        log.append((notice.message_primary, notice.message_detail))

    def note_partitions(execute, sql, *args):
        # Partitions stay locked from planning until the page's section is rolled back.
        if sql.startswith("ROLLBACK"):
            planned.update(raw.execute(LOCKED))
        return execute(sql, *args)

    with transaction.atomic():
        raw = connection.connection
        before = raw.execute(READ).fetchone()
        raw.execute(LOG_TO_CLIENT)
        raw.add_notice_handler(note)
        try:
            with connection.execute_wrapper(note_partitions):
                response = client.get(path)
        finally:
            raw.remove_notice_handler(note)
        planned.update(raw.execute(LOCKED))
        after = raw.execute(READ).fetchone()
        transaction.set_rollback(True)
    assert response.status_code == 200
    statements = [one for one in _read_log(log) if not NOT_COUNTED.search(one[0])]
    return Cost(statements, after[0] - before[0], after[1] - before[1], len(planned))


def _read_log(log):
    """Yield each statement with the time to parse, bind and execute it."""
    text, seconds = "", 0.0
    for message, detail in log:
        if message.startswith("duration: "):
            text = message.split(": ", 2)[-1]
        elif message.endswith("STATISTICS"):
            seconds += sum(map(float, re.search(r"(\S+) s user, (\S+) s system", detail).groups()))
            if message.startswith(("QUERY", "EXECUTE")):
                yield text, 1_000 * seconds
                seconds = 0.0
