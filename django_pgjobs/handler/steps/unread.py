"""Log the messages that a workflow has accepted, but has not received when it completes."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from django.db import Error, connections

from ...store.steps.messages import count_unread_messages
from ..persistence import is_in_transaction

if TYPE_CHECKING:
    from ..context import JobContext

logger = logging.getLogger("django_pgjobs.worker")


def log_unread_messages(context: JobContext) -> None:
    """Warn of unread messages. The handler has succeeded, so this must not fail the job."""
    connection = connections[context.database]
    if is_in_transaction(connection):
        return
    try:
        count = count_unread_messages(connection, context.id)
    except Error as error:
        message = "The job could not be checked for unread messages: id=%s error=%s"
        logger.warning(message, context.id, type(error).__name__)
        return
    if count:
        # The name of a message may be personal data, so only the job's page shows it.
        message = "The job completes with unread messages: id=%s name=%s count=%s"
        logger.warning(message, context.id, context.name, count)
