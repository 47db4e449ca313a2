"""The message of ``self.retry()``, from that call until the task has ended.

Only then is it known whether the retry continues the task's job or needs one of its own. A broker
would have the message at once, so meanwhile it is saved in the job's row. If the attempt is cut
short by a crash, a time limit or a shutdown, the job continues with that message.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Final, NoReturn

from celery.exceptions import Retry
from django.db import Error

from ..conf import LONGEST_DURATION
from ..handler.context import JobContext
from ..handler.persistence import retry_through_outage
from ..store.celery_tasks import save_retry, withdraw_retry
from .bookkeeping import connection_outside_transaction
from .broker.sending import MAX_ATTEMPTS, OutgoingMessage
from .outcomes import Continuation

logger: Final = logging.getLogger("django_pgjobs.worker")


@dataclass(slots=True)
class HeldRetry:
    """A retry of the task that runs in ``context``. ``payload`` encodes its message for a job."""

    context: JobContext
    outgoing: OutgoingMessage
    payload: str
    #: The job's own payload, once the retry has taken its place.
    _original_payload: str | None = None

    def save(self) -> None:
        """Save the retry in the job's row, so that it survives a crash.

        An outage is only logged, because the retry is stored again when the task ends.
        """
        if self._original_payload is not None:
            return
        context = self.context
        try:
            with connection_outside_transaction(context.database) as connection:
                self._original_payload = save_retry(
                    connection, context.id, context._fence_token, self.payload, self._delay
                )
        except Error as error:
            logger.warning("A retry is not saved until its task ends: id=%s %s", context.id, error)

    def continue_job(self, error: Retry) -> NoReturn:
        """Raise the outcome with which the task's job becomes the retry."""
        cause = error.exc if isinstance(error.exc, BaseException) else error
        raise Continuation(
            self._delay, error=cause, payload=self.payload, max_attempts=MAX_ATTEMPTS
        )

    def send(self) -> None:
        """Send the retry as a new job.

        If the lease is lost, the task's job continues with the saved retry, so nothing is sent.
        """
        if self._original_payload is not None:
            is_withdrawn = retry_through_outage(
                self.context, partial(self._withdraw, self._original_payload)
            )
            if not is_withdrawn:
                return
        self.outgoing.send()

    def _withdraw(self, original_payload: str) -> bool:
        """Undo ``save``. Return False if the lease is lost."""
        context = self.context
        with connection_outside_transaction(context.database) as connection:
            return withdraw_retry(connection, context.id, context._fence_token, original_payload)

    @property
    def _delay(self) -> timedelta:
        now = datetime.now(UTC)
        return min(max((self.outgoing.eta or now) - now, timedelta(0)), LONGEST_DURATION)
