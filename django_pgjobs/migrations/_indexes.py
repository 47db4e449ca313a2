"""A migration operation that adds an index to a large table while jobs keep running."""

from __future__ import annotations

from functools import partial
from typing import Final

from django.db import OperationalError
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import errors

from ._sql import RunNamedSQL, run_script
from ._waiting import (
    Sessions,
    cancellation_error,
    find_builders,
    find_lock_holders,
    find_snapshots,
    wait_for_all,
    watch,
)

#: A smaller table is indexed under a lock, which takes milliseconds. A concurrent build would wait
#: for every open transaction in the database.
SMALL_BYTES: Final = 2 * 2**20


class BuildIndex(RunNamedSQL):
    """Run a file whose only statement creates ``index``. The migration must not be atomic.

    After an interruption, the next ``migrate`` keeps a finished index and replaces an invalid one.
    """

    def __init__(self, name: str, *, index: str, table: str = "jobs_active") -> None:
        super().__init__(name, state_operations=[])
        self._index = index
        self._table = table

    def apply(self, connection: BaseDatabaseWrapper) -> None:
        """Build the index, concurrently unless the table is small or a transaction is open."""
        if connection.get_autocommit():
            # The server goes on with the build of a migrate that was killed.
            find = partial(find_builders, connection, self._index)
            wait_for_all(find, f"an earlier build of the index {self._index}")
        with connection.cursor() as cursor:
            cursor.execute(
                "SELECT pg_relation_size(%(table)s::text), (SELECT indisvalid FROM pg_index "
                "WHERE indrelid = to_regclass(%(table)s) AND indexrelid = to_regclass(%(index)s))",
                {"table": self._table, "index": self._index},
            )
            size, is_valid = cursor.fetchone()
        if is_valid:
            return
        if is_valid is not None:
            run_script(connection, f"DROP INDEX {self._index};")
        if size < SMALL_BYTES or not connection.get_autocommit():
            run_script(connection, self._forwards)
        else:
            self._build_concurrently(connection)

    def _build_concurrently(self, connection: BaseDatabaseWrapper) -> None:
        def find() -> Sessions:
            return find_snapshots(connection) | find_lock_holders(connection, self._forwards)

        # The build would wait for these too, but silently, and within the statement timeout.
        for _ in watch(find, f"older transactions to end, to build the index {self._index}"):
            pass
        try:
            with connection.cursor() as cursor:
                cursor.execute(self._forwards.replace("CREATE INDEX", "CREATE INDEX CONCURRENTLY"))
        except OperationalError as error:
            if isinstance(error.__cause__, errors.QueryCanceled | errors.LockNotAvailable):
                raise cancellation_error(error) from error
            raise
