"""Decide whether a handler that calls ``sys.exit(0)`` has succeeded.

Usually it has, as under cron. But the exit is an exception, so on its way out it may roll back an
``atomic`` block, or leave a step or a chunk unfinished. The job then fails, because it hasn't done
its work.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from functools import cache, wraps
from traceback import walk_tb
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper

from ....handler.chunks import ChunkedJob
from ....handler.context import mark_final_error
from ....handler.steps.journal import Journal
from ...attempts import Attempt

_ROLLED_BACK: Final = "pgjobs_has_rolled_back"
_STEP_CALLS: Final = (Journal.call.__code__, Journal.acall.__code__)

#: Our own handlers return once an email or event is delivered, and never exit. A SystemExit comes
#: from their backend, and doesn't prove delivery.
_OWN_JOBS: Final = ("django_pgjobs.mail.", "django_pgjobs.outbox.")


@cache
def track_rollbacks() -> None:
    """Mark each SystemExit that rolls back an ``atomic`` block. Django has no signal for that."""
    for name in ("rollback", "savepoint_rollback"):
        setattr(BaseDatabaseWrapper, name, _wrap_rollback(getattr(BaseDatabaseWrapper, name)))


def _wrap_rollback(rollback: Callable[..., None]) -> Callable[..., None]:
    @wraps(rollback)
    def mark_and_roll_back(*args: Any, **kwargs: Any) -> None:
        if issubclass(type(error := sys.exception()), SystemExit):
            vars(error)[_ROLLED_BACK] = True
        rollback(*args, **kwargs)

    return mark_and_roll_back


def is_success(chunk: Sequence[Attempt], error: SystemExit) -> bool:
    """Return whether a handler's exit counts as returning None.

    Raises:
        RuntimeError: The exit claims a success, but has undone or skipped some of the work.
    """
    first = chunk[0]
    is_zero = error.code is None or (isinstance(error.code, int) and error.code == 0)
    if not is_zero:
        return False
    # The worker itself stops handlers with SystemExit, after a timeout or a request to stop.
    if first.handler_context._is_cut_short:
        return False
    # Leave out the task of another framework: Celery stores no result after an exit.
    if first.lifecycle.is_external or first.job.job_name.startswith(_OWN_JOBS):
        return False
    first.lifecycle.check_success(first.context)
    if (lost_work := _describe_lost_work(chunk, error)) is None:
        return True
    failure = RuntimeError(
        f"The handler's sys.exit() {lost_work}. Return instead, or catch SystemExit."
    )
    for attempt in chunk:
        # Each retry would repeat the side effects, and end in the same way.
        mark_final_error(attempt.context, failure)
    raise failure from error


def _describe_lost_work(chunk: Sequence[Attempt], error: SystemExit) -> str | None:
    """Return words for the work that the exit has undone or skipped, or None if there is none."""
    if _ROLLED_BACK in vars(error):
        return "rolled back an atomic block"
    if any(frame.f_code in _STEP_CALLS for frame, _ in walk_tb(error.__traceback__)):
        return "left a step unfinished"
    if len(chunk) > 1 and any(
        isinstance(attempt.context, ChunkedJob) and attempt.context.outcome is None
        for attempt in chunk
    ):
        return "left jobs of its chunk without an outcome"
    return None
