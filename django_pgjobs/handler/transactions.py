"""The transaction of an atomic job or step, which commits a handler's writes with our record.

Our *record* is the write that stores the job's outcome or the step's result.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from django.db import DEFAULT_DB_ALIAS, OperationalError, connections, transaction

from ..conf import get_settings
from ..store.connections.execute_wrappers import Execute, as_text
from ..store.connections.outages import is_unavailable

if TYPE_CHECKING:
    from .context import JobContext

#: One in this many conflicts counts as a failure, so that a job that always conflicts ends.
_CONFLICTS_PER_COUNTED_FAILURE: Final = 10

logger = logging.getLogger("django_pgjobs.worker")

_WRITE: Final = re.compile(
    # Some tools put a comment first.
    r"(?:\s|/\*.*?\*/|--[^\n]*\n)*+"
    # With a WITH clause, a write follows a parenthesis. The UPDATE of FOR UPDATE doesn't.
    r"(?:with\b.*?[()]\s*)?(?:insert|update|delete|merge)\s",
    re.IGNORECASE | re.DOTALL,
)

#: The names of the jobs that this process has warned of.
_warned: Final[set[str]] = set()


@dataclass(slots=True)
class HandlerTransaction:
    """Remembers how far the transaction got, which decides what an error means."""

    context: JobContext
    is_committed: bool = False
    _has_returned: bool = False

    @contextmanager
    def open(self, alias: str | None = None) -> Iterator[None]:
        """Run the block in a transaction, on the job's database unless ``alias`` names another."""
        alias = alias or self.context.database
        # Inside a test's transaction, the hooks run later or never.
        is_outermost = not connections[alias].in_atomic_block
        # The warning ends before the commit, because a commit hook may write to any database.
        with transaction.atomic(using=alias), _warning_of_stray_writes(self.context.name, alias):
            if is_outermost:
                # Register a commit hook that tells us whether the commit has succeeded.
                transaction.on_commit(lambda: setattr(self, "is_committed", True), using=alias)
                # Move ours to the front: a hook that raises skips those after it, and
                # django-cacheops has already added one.
                hooks = connections[alias].run_on_commit
                hooks.insert(0, hooks.pop())
            yield

    def note_returned(self) -> None:
        """Note that the project's code has returned."""
        self._has_returned = True

    @property
    def is_recording(self) -> bool:
        """Whether an error comes from our record or the commit, not from the project's code."""
        return self._has_returned and not self.is_committed

    def may_repeat_after(self, error: BaseException) -> bool:
        """Return whether the transaction hit a conflict, and is retried without being counted."""
        return (
            self.is_recording
            and isinstance(error, OperationalError)
            and not is_unavailable(error)
            and self.context.max_attempts > 1
            and self.context.claims % _CONFLICTS_PER_COUNTED_FAILURE != 0
        )


@contextmanager
def _warning_of_stray_writes(job_name: str, shard: str) -> Iterator[None]:
    """Warn if this thread writes to the default database, during a transaction on ``shard``.

    The ORM doesn't follow a job to its shard. Once a tenant is routed to one, its handlers' writes
    commit outside the job's transaction, and each retry repeats them. Some such writes are
    deliberate, so this only logs.
    """
    if shard == DEFAULT_DB_ALIAS or not get_settings().shards or job_name in _warned:
        yield
        return
    connection = connections[DEFAULT_DB_ALIAS]

    def watch(
        execute: Execute, sql: Any, params: Any, many: bool, context: Mapping[str, Any]
    ) -> Any:
        result = execute(sql, params, many, context)
        is_postgresql = connection.vendor == "postgresql"
        if _WRITE.match(as_text(connection.connection, sql) if is_postgresql else str(sql)):
            _warn_once(job_name, shard)
        return result

    # Not execute_wrapper(), which pops the last wrapper: a library may append one on connecting.
    wrappers = connection.execute_wrappers
    try:
        wrappers.insert(0, watch)
        yield
    finally:
        wrappers[:] = [wrapper for wrapper in wrappers if wrapper is not watch]


def _warn_once(job_name: str, shard: str) -> None:
    if job_name in _warned:
        return
    _warned.add(job_name)
    logger.warning(
        "The job %s wrote to the database 'default', but atomic=True only covers its shard, %r. "
        "A failure doesn't roll that write back, and a retry repeats it. Unless that is intended, "
        "write with using(context.database).",
        job_name,
        shard,
    )
