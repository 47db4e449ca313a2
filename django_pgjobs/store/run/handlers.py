"""Statements that run in a handler's own transaction, or that deal with its database session.

An atomic job records its success in the handler's transaction, so that both commit together.
``SuccessRecorder`` does that. At REPEATABLE READ or above, the transaction can't write the job's
row if a heartbeat has changed it since the snapshot. It then saves a *receipt* instead: a record
of the success in another table, from which the job is completed after the commit.

A session is *orphaned* if the handler's connection to it was lost, but the server still runs its
query or holds its locks.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import asdict, dataclass
from datetime import timedelta
from typing import Any, Final, TypeGuard

from django.db import OperationalError, ProgrammingError, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import ClientCursor, errors
from psycopg.pq import TransactionStatus

from ..connections.hidden_values import using_cursor_class
from ..connections.pipelines import PrefacedCursor, can_pipeline
from ..connections.placeholders import NumberedCursor
from ..connections.poolers import is_behind_pooler
from ..connections.sessions import IDLE_IN_TRANSACTION, connect_separately
from ..connections.stateless import UNUSABLE_FUNCTION, warn_of_unusable_function
from ..execute import (
    Executor,
    FenceToken,
    JobId,
    WorkerId,
    execute,
    fetch_values,
    open_cursor,
    run,
)
from ..finish.finishing import EndedJob, Success, complete_jobs
from ..sql import statement
from ..sql.plans import function_calls

_SAVEPOINT: Final = "pgjobs_record"

#: The commands that precede our writes in a handler's transaction.
_BEGIN_RECORD: Final = (
    # A worker that freezes before its commit must not keep our rows locked.
    f"SET LOCAL idle_in_transaction_session_timeout = '{IDLE_IN_TRANSACTION}'",
    # At SERIALIZABLE, scanning a small table would conflict with every other job.
    "SET LOCAL enable_seqscan = off",
    # Before PostgreSQL 18, a scan that can't be avoided then looks costly enough to be compiled.
    "SET LOCAL jit = off",
    f"SAVEPOINT {_SAVEPOINT}",
)

#: The database aliases on which handlers can't call the functions with cached plans.
_without_functions: Final[set[str]] = set()


def begin_record(connection: BaseDatabaseWrapper) -> None:
    """Prepare the rest of a handler's transaction for our writes, and set a savepoint."""
    # A test gets only the savepoint, because the settings would last until its transaction ends.
    commands = _BEGIN_RECORD if _is_in_worker(connection) else _BEGIN_RECORD[-1:]
    with using_cursor_class(connection, ClientCursor), connection.cursor() as cursor:
        cursor.execute("; ".join(commands))


def _is_in_worker(connection: BaseDatabaseWrapper) -> bool:
    """Return whether a worker manages this connection, as opposed to a test that runs a job."""
    return getattr(connection, "pgjobs_is_watched", False)


def _should_use_cached_plan(connection: BaseDatabaseWrapper) -> bool:
    """Return whether to record a success through a PL/pgSQL function, whose plan is cached.

    That only helps if the server session lives on to run later jobs. Otherwise it adds work.
    """
    alias = connection.alias
    is_persistent = connection.settings_dict["CONN_MAX_AGE"] != 0
    session_lasts = (
        is_persistent or bool(getattr(connection, "pool", None)) or is_behind_pooler(alias)
    )
    return session_lasts and _is_in_worker(connection) and alias not in _without_functions


class _BeginRecordCursor(PrefacedCursor):
    # The cursor sends these commands in the same round trip as its statement.
    preface = _BEGIN_RECORD


def _begin_record_soon(wrapper: BaseDatabaseWrapper) -> type[NumberedCursor]:
    """Return a cursor class that begins the record with its statement, or else begin it now."""
    raw = wrapper.connection
    # If the handler has run no query, psycopg has yet to send BEGIN.
    has_begun = raw is not None and raw.info.transaction_status == TransactionStatus.INTRANS
    # Django's query log can't show a pipeline.
    if has_begun and _is_in_worker(wrapper) and can_pipeline() and not wrapper.queries_logged:
        return _BeginRecordCursor
    begin_record(wrapper)
    return NumberedCursor


def run_as_record(
    connection: BaseDatabaseWrapper, name: str, params: Mapping[str, Any]
) -> list[tuple[Any, ...]]:
    """Like ``begin_record`` and then ``run``, in one round trip if possible."""
    return run(connection, name, params, cursor_class=_begin_record_soon(connection))


@dataclass(slots=True)
class SuccessRecorder:
    """Records an atomic job's success in its handler's transaction.

    It is passed to ``complete_jobs`` in place of the connection, and so has the methods that
    store/execute.py calls on one: ``statement``, ``cursor`` and ``transaction``. That lets it use
    a cached plan, and send the commands of ``begin_record`` together with its first statement.
    """

    connection: BaseDatabaseWrapper
    _has_begun: bool = False
    _calls_functions: bool = False

    def complete(self, success: Success, worker_id: WorkerId) -> list[EndedJob]:
        """Like ``complete_jobs``, with a cached plan if the connection can use one."""
        self._calls_functions = _should_use_cached_plan(self.connection)
        try:
            return complete_jobs(self, [success], worker_id=worker_id)
        except ProgrammingError as error:
            cause = error.__cause__
            if not (self._calls_functions and isinstance(cause, UNUSABLE_FUNCTION)):
                raise
        # The function is missing or forbidden, so try again with the plain statement.
        self.undo()
        self._calls_functions = False
        # Stop using the function only after this has worked, because otherwise it wasn't the
        # cause.
        ended = complete_jobs(self, [success], worker_id=worker_id)
        _without_functions.add(self.connection.alias)
        warn_of_unusable_function(self.connection.settings_dict["NAME"], cause.sqlstate)
        return ended

    def statement(self, name: str) -> str:
        """Return the text that ``run`` sends for a statement."""
        text = statement(name)
        # ``function_calls()`` maps a statement to a call of the function that caches its plan.
        return function_calls().get(text, text) if self._calls_functions else text

    def cursor(self) -> Any:
        """Return one of Django's cursors, so that execute wrappers see the statement."""
        if not self._has_begun:
            self._has_begun = True
            return open_cursor(self.connection, _begin_record_soon(self.connection))
        return open_cursor(self.connection)

    def transaction(self) -> AbstractContextManager[None]:
        """Do nothing, because the handler's transaction is open."""
        return nullcontext()

    def undo(self) -> None:
        """Roll back our writes after an error, and keep the handler's."""
        self.connection.savepoint_rollback(_SAVEPOINT)


@contextmanager
def skip_on_serialization_failure(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Run a block in a savepoint. On a serialization failure, roll it back and continue after it.

    That failure means that its rows have changed since the transaction's snapshot.
    """
    try:
        with transaction.atomic(using=connection.alias):
            yield
    except OperationalError as error:
        if not isinstance(error.__cause__, errors.SerializationFailure):
            raise


def check_fence(connection: Executor, job_id: int, fence_token: int) -> list[bool]:
    """Run the fencing check. Return ``[cancel_requested]``, or ``[]`` if the lease is lost."""
    params = {"job_id": job_id, "fence_token": fence_token}
    return fetch_values(connection, "handlers/check_fence", params)


def recheck_job(connection: BaseDatabaseWrapper, job_id: int, fence_token: int) -> list[bool]:
    """Like ``check_fence``, but keep no lock, and answer even if the snapshot is out of date."""
    with skip_on_serialization_failure(connection):
        rows = check_fence(connection, job_id, fence_token)
        # Rolling back the savepoint releases the row lock.
        transaction.set_rollback(True, using=connection.alias)
        return rows
    # This is reached only if the block was undone: the row has changed since the snapshot. Read it
    # on a separate connection.
    with connection.wrap_database_errors, connect_separately(connection.alias) as other:
        return check_fence(other, job_id, fence_token)


def has_transaction(connection: Executor) -> TypeGuard[BaseDatabaseWrapper]:
    """Return whether this is a Django connection whose statements share a transaction."""
    return isinstance(connection, BaseDatabaseWrapper) and not connection.get_autocommit()


def save_receipt(connection: Executor, success: Success) -> None:
    """Record a success without writing the job's row."""
    execute(connection, "handlers/save_receipt", asdict(success))


def read_receipt(connection: Executor, job_id: JobId, fence_token: FenceToken) -> Success | None:
    """Return the success that any attempt of a job has committed, with this ``fence_token``."""
    (receipt,) = fetch_values(connection, "handlers/read_receipt", {"job_id": job_id})
    return Success(job_id, fence_token, *json.loads(receipt)) if receipt else None


def find_committed_jobs(connection: Executor, *, limit: int) -> list[tuple[Any, ...]]:
    """Return the id, fencing token, worker id, name, payload and meta of jobs with a receipt."""
    return run(connection, "handlers/find_committed_jobs", {"limit": limit})


def complete_committed_jobs(
    connection: Executor, *, limit: int, clean: Callable[[str, str, str | None], str | None]
) -> None:
    """Complete the jobs that have a receipt, in case their workers can't.

    ``clean`` returns ``Success.cleaned_arguments`` for a job's name, payload and meta.
    """
    committed = find_committed_jobs(connection, limit=limit)
    for job_id, fence_token, worker_id, job_name, payload, meta in committed:
        if success := read_receipt(connection, job_id, fence_token):
            success.cleaned_arguments = clean(job_name, payload, meta)
            complete_jobs(connection, [success], worker_id=worker_id)


def is_session_working(
    connection: Executor, pid: int | None, comment: str | None, *, age: timedelta
) -> bool:
    """Return whether the server may still answer a handler's statement.

    The session is found by its ``pid``, or behind a pooler by the SQL ``comment`` that starts its
    queries. The statement must have been running for ``age``.
    """
    params = {"pid": pid, "comment": comment, "age": age}
    return any(fetch_values(connection, "handlers/is_session_working", params))


def cancel_orphaned_query(
    connection: Executor, pid: int | None, comment: str | None, opened: timedelta, lost: timedelta
) -> bool:
    """Cancel the query of a handler's lost connection; return whether its session still exists.

    ``pid`` and ``comment`` are as for ``is_session_working``. ``opened`` and ``lost`` say how long
    ago the connection was opened and lost. They rule out a newer session that has the same pid,
    and a transaction of another attempt.
    """
    params = {"pid": pid, "comment": comment, "opened": opened, "lost": lost}
    return bool(fetch_values(connection, "handlers/cancel_orphaned_query", params))


def end_orphaned_session(
    connection: Executor, pid: int | None, comment: str | None, opened: timedelta, lost: timedelta
) -> None:
    """Terminate the session of a handler's lost connection, to release its locks."""
    params = {"pid": pid, "comment": comment, "opened": opened, "lost": lost}
    execute(connection, "handlers/end_orphaned_session", params)
