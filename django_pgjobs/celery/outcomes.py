"""How the attempts of a Celery task differ from those of a job.

A Celery retry is a new message. Here it normally continues the same job: the attempt ends like a
snooze, and the new message replaces the job's arguments.

If a task's job dies of something that Celery didn't see, such as a crash, an ``on_failure`` job
reports that to Celery. That job is the *hook* (see running/settling.py). ``throws`` is Celery's
option that lists the exceptions that a task expects.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any, Final

from ..arguments.task_arguments import name_arguments
from ..definitions.definition import JobDefinition
from ..handler.context import JobContext, is_final_error
from ..handler.errors import class_path, fingerprint_error, format_traceback
from ..handler.lifecycle import Lifecycle
from ..handler.stderr import message_without_arguments
from ..outcomes import Snooze
from ..states import EXPECTED_FINGERPRINT
from ..store.finish.finishing import UnsuccessfulEnding
from .messages import read_call

#: An attribute of a task's exception: whether it is in the task's ``throws``.
IS_IN_THROWS: Final = "is_in_throws_for_pgjobs"


class Continuation(Snooze):
    """A task's ``retry()``: records ``error``, but leaves the counting to Celery.

    Args:
        payload: The new arguments, encoded and encrypted as for an enqueue.
        max_attempts: Replaces the job's own.
    """

    def __init__(
        self, delay: timedelta, *, error: BaseException, payload: str, max_attempts: int
    ) -> None:
        super().__init__(delay)
        self.error = error
        self.payload = payload
        self.max_attempts = max_attempts

    def __reduce__(self) -> Any:
        return Snooze, (self.delay,)


class TaskLifecycle(Lifecycle):
    """The lifecycle of a job that stands for a Celery task."""

    is_external = True

    def acknowledges_early(self, max_attempts: int | None) -> bool:
        """Return whether the task lacks ``acks_late``, so that its job has only one attempt."""
        return max_attempts == 1

    def call_arguments(
        self, definition: JobDefinition, stored: Mapping[str, Any]
    ) -> dict[str, Any]:
        """Return the arguments in the task's message, unless its body isn't JSON."""
        if (call := read_call(stored)) is None:
            return {}
        return name_arguments(call.args or (), call.kwargs or {}, definition.task_parameters)

    def amend_ending(
        self, ending: UnsuccessfulEnding, context: JobContext, error: BaseException
    ) -> UnsuccessfulEnding:
        """Store a retry's message, and skip the hook for an error that Celery has dealt with."""
        if vars(error).get(IS_IN_THROWS):
            ending = replace(ending, fingerprint=EXPECTED_FINGERPRINT)
        if type(error) is not Continuation:
            return replace(ending, runs_hook=not is_final_error(context, error))
        return replace(
            ending,
            error_class=class_path(error.error),
            error_message=message_without_arguments(error.error),
            traceback=format_traceback(error.error),
            fingerprint=fingerprint_error(error.error),
            payload=error.payload,
            max_attempts=error.max_attempts,
        )
