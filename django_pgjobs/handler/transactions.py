"""The transaction of an atomic job or step, which commits a handler's writes with our record.

Our *record* is the write that stores the job's outcome or the step's result.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from django.db import OperationalError, connections, transaction

from ..store.outages import is_unavailable
from .stray_writes import warning_of_stray_writes

if TYPE_CHECKING:
    from .context import JobContext

#: One in this many conflicts counts as a failure, so that a job that always conflicts ends.
_CONFLICTS_PER_COUNTED_FAILURE: Final = 10


@dataclass(slots=True)
class HandlerTransaction:
    """Remembers how far the transaction got, which decides what an error means."""

    context: JobContext
    is_committed: bool = False
    _has_returned: bool = False

    @contextmanager
    def open(self) -> Iterator[None]:
        """Run the block in the transaction, at the project's isolation level."""
        alias = self.context.database
        # Inside a test's transaction, the hooks run later or never.
        is_outermost = not connections[alias].in_atomic_block
        # The warning ends before the commit, because a commit hook may write to any database.
        with transaction.atomic(using=alias), warning_of_stray_writes(self.context.name, alias):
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
