"""Eager mode: run jobs as soon as a worker could see them, without a call of ``run_jobs``."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any, Final
from unittest.mock import patch

from django.db import connections
from django.db.transaction import Atomic
from django.test.utils import TestContextDecorator

from ..conf import get_shards
from ..shards import on_shard
from .runs import JobRun, helper_calls, run_jobs
from .statements import statement_executed

#: The statements after which a job may be due. ``reserve_ids`` precedes a COPY.
_ENQUEUE_STATEMENTS: Final = (
    "enqueue_",
    "reserve_ids",
    "replace_jobs",
    "redrive_jobs",
    "reschedule_jobs",
    "insert_message",
)

#: The ``eager_jobs`` blocks that are open, of which only the innermost runs jobs.
_eager_blocks: Final[list[_EagerBlock]] = []


class eager_jobs(TestContextDecorator):
    """Run jobs as soon as they are enqueued, like Celery's ``task_always_eager``.

    Use it as a context manager, or to decorate a test function or a ``TestCase`` class::

        with eager_jobs() as runs:
            send_receipt.enqueue(order_id=1)
            assert len(runs) == 1

    It calls ``run_jobs`` after each enqueue. For an enqueue inside ``transaction.atomic()``, it
    does so when the outermost block ends, and a rollback discards the job. Delayed jobs and
    retries still wait for their time.

    Args:
        raise_errors: Raise a handler's exception in the code that enqueued the job. Pass False to
            record the failure and continue, as in production.
    """

    def __init__(self, *, raise_errors: bool = True) -> None:
        super().__init__()
        self._raise_errors = raise_errors

    def enable(self) -> list[JobRun]:
        """Start eager mode, and return the list that collects the attempts."""
        block = _EagerBlock(raise_errors=self._raise_errors)
        _eager_blocks.append(block)
        return block.runs

    def disable(self) -> None:
        """End eager mode."""
        _eager_blocks.pop().hooks.close()


class _EagerBlock:
    """Watches enqueues and the ends of transactions, until its ``hooks`` are closed."""

    def __init__(self, *, raise_errors: bool) -> None:
        self.runs: list[JobRun] = []
        self._raise_errors = raise_errors
        self._has_new_jobs = False
        # The atomic blocks that are open already belong to the test, and don't end before it has
        # checked the results. So jobs don't wait for them.
        self._outer_atomic_blocks = _list_atomic_blocks()
        leave = Atomic.__exit__

        def leave_and_run(block: Atomic, kind: Any, error: Any, trace: Any) -> None:
            leave(block, kind, error, trace)
            if kind is None:
                self._run_if_committed()

        self.hooks = ExitStack()
        # Not on_commit(), whose callbacks never run inside the transaction of a TestCase.
        self.hooks.enter_context(patch.object(Atomic, "__exit__", leave_and_run))
        statement_executed.connect(self._note_statement)
        self.hooks.callback(statement_executed.disconnect, self._note_statement)

    @property
    def _is_active(self) -> bool:
        # What a handler enqueues is left to the call of run_jobs() that runs the handler.
        is_innermost = bool(_eager_blocks) and _eager_blocks[-1] is self
        return is_innermost and not helper_calls.depth

    def _note_statement(self, *, name: str, **kwargs: Any) -> None:
        if self._is_active and name.startswith(_ENQUEUE_STATEMENTS):
            self._has_new_jobs = True
            self._run_if_committed()

    def _run_if_committed(self) -> None:
        if not (self._has_new_jobs and self._is_active):
            return
        is_uncommitted = any(
            block not in self._outer_atomic_blocks for block in _list_atomic_blocks()
        )
        if is_uncommitted:
            return
        self._has_new_jobs = False
        # The enqueue has chosen its shard, but the job may enqueue on others.
        with on_shard(None):
            self.runs += run_jobs(raise_errors=self._raise_errors)


def _list_atomic_blocks() -> list[Atomic]:
    """Return the open atomic blocks on the job databases, except for those of a TestCase."""
    blocks = [block for alias in get_shards() for block in connections[alias].atomic_blocks]
    return [block for block in blocks if not getattr(block, "_from_testcase", False)]
