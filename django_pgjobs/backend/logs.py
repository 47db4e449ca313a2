"""Keep the cancellation of a task out of error reports.

Django has no status for it, so a cancelled task is ``FAILED``. Django's own receiver of
``task_finished`` logs that as an error, which its default logging mails to ``ADMINS``.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

from ..outcomes import Cancel

#: The id of the cancelled task whose ``task_finished`` is being sent.
_cancelled_id: Final = ContextVar[str | None]("pgjobs_cancelled_task", default=None)


@contextmanager
def logged_as_cancelled(result_id: str) -> Iterator[None]:
    """Lower Django's log record about this task's end to ``INFO``."""
    token = _cancelled_id.set(result_id)
    try:
        yield
    finally:
        _cancelled_id.reset(token)


def _lower_level(record: logging.LogRecord) -> bool:
    """A log filter: lower the record about the cancelled task to INFO, and pass all others."""
    result_id = _cancelled_id.get()
    # A receiver may run another task on the immediate backend, whose failure is a real one.
    if result_id is None or result_id not in (record.args or ()):
        return True
    record.levelno = logging.INFO
    record.levelname = "INFO"
    if record.exc_info and isinstance(record.exc_info[1], Cancel | None):
        record.exc_info = None
    # The logger checked its level while this record was an ERROR, so check again for INFO.
    return logging.getLogger(record.name).isEnabledFor(logging.INFO)


logging.getLogger("django.tasks").addFilter(_lower_level)
logging.getLogger("django_tasks").addFilter(_lower_level)
