"""Adjust the record in which Django's own receiver of ``task_finished`` logs a failed task.

Django has no status for a cancellation, so a cancelled task is ``FAILED``. Django logs that as an
error, which its default logging mails to ``ADMINS``. The record of any failure also has the
exception, which may quote an encrypted argument, or be huge.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Final

from ..handler.error_masks import ErrorMask, loggable
from ..outcomes import Cancel
from ..sentry.marks import IS_REPORTED

#: The id of the cancelled task whose ``task_finished`` is being sent.
_cancelled_id: Final = ContextVar[str | None]("pgjobs_cancelled_task", default=None)

#: Returns the exception to log for an error, while ``task_finished`` is sent for a task of ours.
_loggable: Final = ContextVar[Callable[[BaseException], BaseException]]("pgjobs_task_error")


@contextmanager
def logged_as_cancelled(result_id: str) -> Iterator[None]:
    """Lower Django's log record about this task's end to ``INFO``."""
    token = _cancelled_id.set(result_id)
    try:
        yield
    finally:
        _cancelled_id.reset(token)


@contextmanager
def logged_with_mask(mask: ErrorMask | None) -> Iterator[None]:
    """Mask and shorten the error in Django's log record about a task's end."""
    token = _loggable.set(partial(loggable, mask=mask))
    try:
        yield
    finally:
        _loggable.reset(token)


def _mask_error(record: logging.LogRecord) -> bool:
    """A log filter: replace an exception that must not be printed whole. Pass all records."""
    error = record.exc_info[1] if record.exc_info else None
    convert = _loggable.get(None)
    if convert and error is not None and (masked := convert(error)) is not error:
        record.exc_info = (type(masked), masked, None)
        # Sentry gets the original from the worker, and can't tell that this one is a duplicate.
        setattr(record, IS_REPORTED, True)
    return True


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


for _logger in map(logging.getLogger, ("django.tasks", "django_tasks")):
    _logger.addFilter(_lower_level)
    _logger.addFilter(_mask_error)
