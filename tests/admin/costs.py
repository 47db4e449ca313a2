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
NOT_COUNTED = re.compile(r'SAVEPOINT|limit_run_time|FROM "(django|auth)_|pg_stat_get_xact|^SET ')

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


class Budget(NamedTuple):
    """The most that a page may cost; see ``Cost``."""

    statements: int
    rows: int


#: By the name of the page in ``Night.pages``, or by its first word.
BUDGETS = {
    "overview": Budget(28, 160_000),
    "queue": Budget(10, 80_000),
    "jobs": Budget(10, 120_000),
    "search": Budget(10, 420_000),
    "job": Budget(16, 10_000),
    "errors": Budget(2, 80_000),
    "tenants": Budget(2, 220_000),
    "workers": Budget(2, 200),
    "schedules": Budget(3, 500),
    "limits": Budget(4, 25_000),
    "batches": Budget(2, 60_000),
    "batch": Budget(3, 5_000),
    "confirm": Budget(8, 70_000),
    # No index fits: it walks the unfinished jobs, 10,000 in a statement, until it has 100,000.
    "confirm cancel": Budget(80, 800_000),
    "progress": Budget(2, 10),
    "health": Budget(1, 0),
    "log": Budget(3, 1_200),
    "list": Budget(2, 500),
    "form": Budget(3, 500),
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
    """

    statements: list[tuple[str, float]]
    rows: int
    scanned: int

    @property
    def milliseconds(self) -> float:
        """The time of all statements."""
        return sum(time for _, time in self.statements)


def cost_of(client, address) -> Cost:
    """Request a page, and return what that has cost."""
    log = []

    def note(notice):
        log.append((notice.message_primary, notice.message_detail))

    with transaction.atomic():
        raw = connection.connection
        before = raw.execute(READ).fetchone()
        raw.execute(LOG_TO_CLIENT)
        raw.add_notice_handler(note)
        try:
            response = client.get(address)
        finally:
            raw.remove_notice_handler(note)
        after = raw.execute(READ).fetchone()
        transaction.set_rollback(True)
    assert response.status_code == 200
    statements = [one for one in _read_log(log) if not NOT_COUNTED.search(one[0])]
    return Cost(statements, after[0] - before[0], after[1] - before[1])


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
