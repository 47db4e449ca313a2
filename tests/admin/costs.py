"""The cost of a page in the database, by the server's own log and statistics.

Time is that of the server's process on the processor, planning included: other work on the machine
changes it less than it does the clock's.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

from django.db import connection, transaction

#: The admin's own, and what sets the timeout of a section.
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
    WHERE relname ~ '^(jobs_active|jobs_completed|job_attempts|admin_audit_log)'
"""

LOCKED = """
    SELECT relation AS planned FROM pg_locks JOIN pg_class ON pg_class.oid = relation
    WHERE pid = pg_backend_pid() AND relispartition AND relkind = 'r'
"""


class Budget(NamedTuple):
    """The most that a page may cost; see ``Cost``.

    The time is a goal, and only printed. What is asserted is what it depends on.
    """

    statements: int
    milliseconds: int
    rows: int
    partitions: int = 0
    #: Those of a small partition.
    scanned: int = 5_000


#: Partitions of one table: those from two days ago on, and all of 90 days.
RECENT, ALL = 11, 99

#: By the name of the page in ``Night.pages``, or by its first word.
BUDGETS = {
    "overview": Budget(10, 50, 90_000, 2 * RECENT + 6),
    "queue": Budget(6, 40, 25_000, RECENT),
    "jobs": Budget(4, 40, 45_000, ALL + RECENT),
    "search": Budget(4, 300, 420_000, 2 * ALL),
    "job": Budget(5, 20, 10_000, ALL + RECENT),
    "errors": Budget(2, 100, 80_000, 2 * ALL),
    "tenants": Budget(3, 60, 120_000, RECENT),
    "workers": Budget(2, 10, 200),
    "schedules": Budget(2, 30, 500, ALL),
    "limits": Budget(4, 20, 25_000),
    "batches": Budget(2, 10, 25_000, RECENT + 3),
    "batch": Budget(2, 10, 5_000, RECENT),
    "confirm": Budget(4, 200, 110_000, ALL),
    # And the attempts of its samples, for the release in which they died.
    "confirm redrive": Budget(4, 200, 110_000, ALL + RECENT),
    # No index has the names of unfinished jobs: each enqueue would pay for it.
    "confirm cancel by name": Budget(4, 200, 1_000_100, scanned=1_000_000),
    "progress": Budget(1, 2, 10),
    "health": Budget(1, 2, 0),
    "log": Budget(1, 5, 1_300),
    "list": Budget(2, 20, 500, ALL),
    "form": Budget(3, 20, 500, ALL),
}


def budget_of(page: str) -> Budget:
    """Return the budget of a page."""
    return BUDGETS.get(page) or BUDGETS[page.partition(" ")[0]]


@dataclass
class Cost:
    """The cost of one request.

    Attributes:
        statements: the text of each, and its milliseconds.
        rows: rows and index entries that were read of the tables that grow.
        scanned: those of them that sequential scans have read.
        partitions: of the history, that the planner has not pruned.
    """

    statements: list[tuple[str, float]]
    rows: int
    scanned: int
    partitions: int

    def is_within(self, budget: Budget) -> bool:
        """Return whether no count exceeds a budget."""
        counts = {**vars(self), "statements": len(self.statements)}
        return all(count <= getattr(budget, name) for name, count in counts.items())

    @property
    def milliseconds(self) -> float:
        """The time of all statements."""
        return sum(time for _, time in self.statements)


def cost_of(client, address) -> Cost:
    """Request a page, and return what that has cost."""
    log, planned = [], set()

    def note(notice):
        log.append((notice.message_primary, notice.message_detail))

    def note_partitions(execute, sql, *args):
        # They are locked from planning on, until the section of the page is rolled back.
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
                response = client.get(address)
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
