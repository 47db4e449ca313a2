"""An atomic step's transaction on the project's database, if jobs have a separate one.

It is nested in the transaction that records the step, so it commits first. If it has written, the
step is *marked* as started just before, like one that runs at most once. So after a crash between
the two commits, the job stops for an operator instead of writing again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from django.db import DEFAULT_DB_ALIAS, connections

from ...conf import get_settings
from ...outcomes import ERRORS_AND_OUTCOMES
from ...store.celery.tasks import read_transaction_id
from ...store.connections.outages import is_unavailable
from ...store.connections.sessions import connect_separately
from ...store.run.cursors import take_cursor
from ...store.steps.step_marks import mark_started, use_read_committed
from ..persistence import is_in_transaction
from ..transactions import HandlerTransaction

if TYPE_CHECKING:
    from .records import Records


def has_project_database() -> bool:
    """Return whether the project's data is in ``default``, and all jobs are elsewhere."""
    settings = get_settings()
    is_separate = settings.database != DEFAULT_DB_ALIAS and not settings.shards
    return is_separate and connections[DEFAULT_DB_ALIAS].vendor != "unknown"


class ProjectWrites:
    """Commits one step's writes to the project. Create it before the step's transaction opens.

    Attributes:
        is_marked: Whether the project's writes may have been committed.
        hook_error: What one of the project's commit hooks has raised.
    """

    def __init__(self, records: Records, name: str) -> None:
        self.is_marked = False
        self.hook_error: BaseException | None = None
        self._records = records
        self._name = name
        # Inside a test's transaction or the handler's own, there aren't two commits.
        self._commits_twice = not any(
            map(is_in_transaction, (records.connection, connections[DEFAULT_DB_ALIAS]))
        )

    def call(self, function: Callable[[], str]) -> str:
        """Call the step's function in a transaction on the project's database, and commit that."""
        if self._commits_twice:
            # At a stricter level, the record would conflict with the mark.
            use_read_committed(self._records.connection)
        project, text = HandlerTransaction(self._records.context), ""
        try:
            with project.open(DEFAULT_DB_ALIAS):
                text = function()
                if _has_written() and self._commits_twice:
                    self._mark(is_started=True)
        except ERRORS_AND_OUTCOMES as error:
            if project.is_committed:
                # The step is done, so it must be recorded before the handler gets this error.
                self.hook_error = error
                return text
            if self.is_marked and not is_unavailable(error):
                # The commit was refused, as by a deferred constraint.
                self._mark(is_started=False)
            raise
        return text

    def _mark(self, *, is_started: bool) -> None:
        """Commit the mark on another connection, because the step's transaction is still open."""
        records = self._records
        connection, attempt = records.connection, (records.job_id, records.fence_token)
        # From here on, a later attempt waits for the step's transaction before it reads the steps.
        if not take_cursor(connection, *attempt):
            raise records.lost()
        with connection.wrap_database_errors, connect_separately(connection.alias) as other:
            if not mark_started(other, *attempt, self._name, is_started=is_started):
                raise records.lost()
        self.is_marked = is_started


def _has_written() -> bool:
    connection = connections[DEFAULT_DB_ALIAS]
    # If the function has caught a query's error, Django would roll back in silence.
    connection.validate_no_broken_transaction()
    return connection.vendor != "postgresql" or read_transaction_id(connection) is not None
