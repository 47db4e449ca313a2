"""Emulate autocommit inside a test's transaction, using savepoints.

In a worker, handlers run in autocommit mode: each query, and each outermost ``atomic`` block, is
its own transaction. A ``TestCase`` runs in one transaction that never commits, where code behaves
differently: a failed query breaks all later ones, ``on_commit`` callbacks never run,
``select_for_update`` is allowed anywhere, and foreign keys aren't checked until the test ends.

So handlers get connections whose transactions are savepoints on the test's connection. Django's
connection object of the test is the *lender*. While a handler runs, it is replaced with a
*borrower*, which uses the same database session.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import cache
from typing import Any, Final

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import debug_transaction

_SAVEPOINT: Final = "pgjobs_transaction"

#: A commit checks deferred constraints, but releasing a savepoint doesn't.
_CHECK_CONSTRAINTS: Final = "SET CONSTRAINTS ALL IMMEDIATE; SET CONSTRAINTS ALL DEFERRED; "


@contextmanager
def worker_connections() -> Iterator[None]:
    """Put this thread's connections in autocommit mode, as they would be in a worker.

    The changes are still part of the test's transaction, if there is one.
    """
    initialized = connections.all(initialized_only=True)
    lenders = [wrapper for wrapper in initialized if wrapper.connection is not None]
    for lender in lenders:
        kind: Any = type(lender)
        connections[lender.alias] = _borrowing_class(kind)(lender)
    try:
        yield
    finally:
        for lender in lenders:
            connections[lender.alias].close()
            connections[lender.alias] = lender


class _QueryLog(deque[Any]):
    """Forwards to the test's query log, so that the worker's cleanup can't clear that."""

    def __init__(self, log: deque[Any]) -> None:
        super().__init__(maxlen=log.maxlen)
        self._log = log

    def append(self, entry: Any) -> None:
        """Log a query."""
        self._log.append(entry)


class _Borrower(BaseDatabaseWrapper):
    """Uses the open connection of another wrapper, and never closes it."""

    def __init__(self, lender: BaseDatabaseWrapper) -> None:
        super().__init__(lender.settings_dict, lender.alias)
        self._lender = lender
        # If the test has a transaction open, ours are emulated with savepoints. Otherwise they are
        # real.
        self._is_in_test_transaction = lender.in_atomic_block or not lender.get_autocommit()
        self._has_savepoint = False
        self.queries_log = _QueryLog(lender.queries_log)
        self.force_debug_cursor = lender.force_debug_cursor
        self.execute_wrappers = [*lender.execute_wrappers, self._execute]

    def get_new_connection(self, conn_params: Any) -> Any:
        """Return the connection of the other wrapper."""
        return self._lender.connection

    def _close(self) -> None:
        # Roll back an open transaction, as the server would on disconnect.
        if self._is_in_test_transaction:
            self._roll_back_savepoint()
        elif not self.autocommit:
            self._base._rollback()
            self._base._set_autocommit(True)

    def _set_autocommit(self, autocommit: bool) -> None:
        if not self._is_in_test_transaction:
            self._base._set_autocommit(autocommit)

    def _commit(self) -> None:
        if not self._is_in_test_transaction:
            self._base._commit()
            return
        with debug_transaction(self, "COMMIT"), self.wrap_database_errors:
            self._release_savepoint()

    def _rollback(self) -> None:
        if not self._is_in_test_transaction:
            self._base._rollback()
            return
        with debug_transaction(self, "ROLLBACK"), self.wrap_database_errors:
            self._roll_back_savepoint()

    @property
    def _base(self) -> Any:
        # Typed as Any, because django-stubs lacks these private methods.
        return super()

    def _execute(
        self,
        execute: Callable[..., Any],
        sql: Any,
        params: Any,
        many: bool,
        context: Mapping[str, Any],
    ) -> Any:
        """Execute a query, in its own emulated transaction if none is open."""
        if not self._is_in_test_transaction or self._has_savepoint:
            return execute(sql, params, many, context)
        self._send(f"SAVEPOINT {_SAVEPOINT}")
        self._has_savepoint = True
        if not self.autocommit:
            return execute(sql, params, many, context)
        try:
            result = execute(sql, params, many, context)
            with self.wrap_database_errors:
                self._release_savepoint()
        except BaseException:
            self._roll_back_savepoint()
            raise
        return result

    def _release_savepoint(self) -> None:
        if self._has_savepoint:
            check = _CHECK_CONSTRAINTS if self.vendor == "postgresql" else ""
            self._send(f"{check}RELEASE SAVEPOINT {_SAVEPOINT}")
            self._has_savepoint = False

    def _roll_back_savepoint(self) -> None:
        if self._has_savepoint:
            self._has_savepoint = False
            self._send(f"ROLLBACK TO SAVEPOINT {_SAVEPOINT}")
            self._send(f"RELEASE SAVEPOINT {_SAVEPOINT}")

    def _send(self, sql: str) -> None:
        # Bypass Django's cursors, so that a test that counts queries doesn't count these.
        with closing(self._lender.connection.cursor()) as cursor:
            cursor.execute(sql)


class _SqliteBorrower(_Borrower):
    """For SQLite, where Django starts transactions explicitly."""

    def _start_transaction_under_autocommit(self) -> None:
        if not self._is_in_test_transaction:
            self._base._start_transaction_under_autocommit()


@cache
def _borrowing_class(kind: Any) -> Callable[..., BaseDatabaseWrapper]:
    """Return a subclass of the wrapper class ``kind`` that borrows its connection."""
    borrower = _SqliteBorrower if kind.vendor == "sqlite" else _Borrower
    return type(f"Borrowed{kind.__name__}", (borrower, kind), {})
