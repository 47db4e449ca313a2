"""Decide whether a job's next attempt is a retry, which leaves out the mail of this one."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from ....handler.queued_mail import LONGEST_PAUSE, mail_to_store
from ....outcomes import Retry
from ....states import Outcome
from ....store.finish.finishing import UnsuccessfulEnding
from ...attempts import Attempt

#: The error that is recorded if a Celery task calls ``retry()`` without passing one.
_CELERY_RETRY: Final = "celery.exceptions.Retry"


def with_queued_mail(
    attempt: Attempt, ending: UnsuccessfulEnding, error: BaseException | None
) -> UnsuccessfulEnding:
    """Add the mail that the next attempt must not queue again, if there is any."""
    queued_mail = mail_to_store(attempt.context)
    if queued_mail is None or _may_mean_to_repeat(attempt, ending, error):
        return ending
    return replace(ending, queued_mail=queued_mail)


def _may_mean_to_repeat(
    attempt: Attempt, ending: UnsuccessfulEnding, error: BaseException | None
) -> bool:
    """Return whether the job may run again in order to send its mail again, as a reminder does."""
    if ending.delay is not None and ending.delay >= LONGEST_PAUSE:
        return True
    # A Celery task's retry is stored as a snooze with a new payload, and the error behind it.
    if attempt.lifecycle.is_external and ending.payload is not None:
        return ending.error_class == _CELERY_RETRY
    if error is not None and (step := attempt.lifecycle.retried_step(attempt.context, error)):
        error = step.error
    elif ending.outcome is Outcome.SNOOZED:
        # An exhausted limit is stored as a snooze too, but has interrupted the handler's work.
        return ending.exhausted_for is None
    # isinstance() would read the error's __class__, which the project can override.
    return issubclass(type(error), Retry)
