"""Wait for other transactions by watching them: the site would queue behind a lock request."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator
from time import sleep
from typing import Any, Final

from django.core.management.base import CommandError
from django.db import OperationalError
from django.db.backends.base.base import BaseDatabaseWrapper

#: The seconds between two looks at the other transactions, a minute in all.
PAUSES: Final = (0.5, *[1.5] * 40)

#: A description of each session, by the id of its transaction.
Sessions = dict[str, str]

#: Every role may read these columns, but not a transaction's age. Autovacuum, which has no user,
#: is left out: it only gives way to a lock request.
_SESSIONS: Final = """
    SELECT held.virtualtransaction,
        'pid ' || pid || ' (' || concat_ws(', ', usename, nullif(application_name, '')) || ')'
    FROM pg_locks AS held
    JOIN pg_stat_activity USING (pid)
    WHERE held.granted AND pid <> pg_backend_pid() AND usesysid IS NOT NULL
        AND datname = current_database() AND
"""

_HOLDS_LOCK: Final = """
    (%s OR held.mode NOT IN ('AccessShareLock', 'RowShareLock'))
    AND coalesce(pg_partition_root(held.relation), held.relation) IN (
        SELECT coalesce(indrelid, pg_class.oid)
        FROM pg_class LEFT JOIN pg_index ON indexrelid = pg_class.oid
        WHERE relname = ANY (%s::name[]) AND pg_table_is_visible(pg_class.oid)
    )
"""


def find_lock_holders(connection: BaseDatabaseWrapper, script: str) -> Sessions:
    """Return the transactions whose locks on the tables that a script names may block it."""
    statements = re.sub(r"--.*", "", script)
    excludes_readers = bool(re.search(r"\b(ALTER|DROP|LOCK) (TABLE|INDEX|TRIGGER)\b", statements))
    words = list(set(re.findall(r"\w+", statements)))
    return _find(connection, _HOLDS_LOCK, [excludes_readers, words])


def find_snapshots(connection: BaseDatabaseWrapper) -> Sessions:
    """Return the transactions that have a snapshot, whichever tables they read."""
    return _find(connection, "backend_xmin IS NOT NULL", [])


def find_builders(connection: BaseDatabaseWrapper, index: str) -> Sessions:
    """Return the session that is building an index, if there is one."""
    builders = "SELECT pid FROM pg_stat_progress_create_index WHERE index_relid = to_regclass(%s)"
    return _find(connection, f"pid IN ({builders})", [index])


def _find(connection: BaseDatabaseWrapper, condition: str, params: list[Any]) -> Sessions:
    with connection.cursor() as cursor:
        # Or a migration's transaction would keep seeing the sessions of its first look.
        cursor.execute("SELECT pg_stat_clear_snapshot()")
        cursor.execute(_SESSIONS + condition, params)
        return dict(cursor.fetchall())


def watch(find: Callable[[], Sessions], what: str) -> Iterator[Sessions]:
    """Yield those of the transactions that ``find`` first returned that are open, with pauses.

    This ends when none is, or after a minute. Later transactions don't count, because a busy site
    always has some. Those that outlast the first pause are printed.
    """
    remaining = find()
    for number, pause in enumerate(PAUSES):
        if not remaining:
            return
        if number == 1:
            _report(what, remaining)
        yield remaining
        sleep(pause)
        remaining = {key: session for key, session in find().items() if key in remaining}


def wait_for_all(find: Callable[[], Sessions], what: str) -> None:
    """Print the sessions that ``find`` returns, and wait until it returns none."""
    if sessions := find():
        _report(what, sessions)
        while find():
            sleep(PAUSES[0])


def describe(sessions: Sessions) -> str:
    """Return the sessions as a list for a message."""
    return ", ".join(sorted(sessions.values()))


def _report(what: str, sessions: Sessions) -> None:
    # Django's "Applying …" has not ended its line.
    sys.stderr.write(f"\n  Waiting for {what}: {describe(sessions)}\n")


class MigrationInterrupted(CommandError, OperationalError):
    """Printed without a traceback, but caught by a script that expects the database's error."""


def cancellation_error(error: Exception) -> MigrationInterrupted:
    """Return the error for a migration whose statement the server has cancelled."""
    return MigrationInterrupted(
        f"A django_pgjobs migration was interrupted: {str(error).splitlines()[0]}. You can run "
        "migrate again. To lift the timeouts for it, set the environment variable "
        "PGOPTIONS='-c statement_timeout=0 -c lock_timeout=0', or change the database's OPTIONS."
    )
