"""Keep encrypted arguments out of stored and logged errors. Nothing here raises."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from typing import Final

from ....handler.error_masks import (
    ErrorMask,
    find_mask,
    is_mask_prepared,
    loggable,
    prepare_mask,
)
from ....handler.errors import MAX_MESSAGE, MAX_TRACEBACK, error_message_text
from ....store.finish.finishing import UnsuccessfulEnding
from ...attempts import Attempt

#: The attempt whose backoff function or signal receivers are running.
_observed: Final = ContextVar[Attempt | None]("pgjobs_observed_attempt", default=None)


def mask_ending(attempt: Attempt, ending: UnsuccessfulEnding) -> UnsuccessfulEnding:
    """Return an ending with its message and its traceback masked."""
    message = ending.error_message
    traceback = ending.traceback
    if (message is None and traceback is None) or (mask := _mask_of(attempt)) is None:
        return ending
    return replace(
        ending,
        error_message=message and mask.apply(message, MAX_MESSAGE),
        traceback=traceback and mask.apply(traceback, MAX_TRACEBACK),
    )


def mask_message(attempt: Attempt, message: str) -> str:
    """Return the masked message of an error."""
    mask = _mask_of(attempt)
    return message if mask is None else mask.apply(message, MAX_MESSAGE)


def loggable_error(attempt: Attempt, error: BaseException) -> BaseException:
    """Return the exception to pass to a logger as ``exc_info``."""
    return loggable(error, _mask_of(attempt))


@contextmanager
def masking_logs(attempt: Attempt) -> Iterator[None]:
    """Mask the errors that we or Django's signals log for the project's callbacks in the block."""
    token = _observed.set(attempt)
    try:
        yield
    finally:
        _observed.reset(token)


def _mask_record(record: logging.LogRecord) -> bool:
    """A log filter: mask a record that has an error, within ``masking_logs``. Pass all records."""
    attempt = _observed.get()
    error = record.exc_info[1] if record.exc_info else None
    if attempt is None or error is None or (mask := _mask_of(attempt)) is None:
        return True
    if (masked := loggable(error, mask)) is not error:
        record.exc_info = (type(masked), masked, None)
        # Django's message quotes the error.
        if isinstance(record.args, tuple):
            record.args = tuple(
                mask_message(attempt, error_message_text(error)) if value is error else value
                for value in record.args
            )
    return True


def _mask_of(attempt: Attempt) -> ErrorMask | None:
    if not is_mask_prepared(attempt.context):
        # The error of one job in a chunk may quote the arguments of any other.
        call = [(member.job, member.context) for member in attempt.chunk_members]
        prepare_mask(attempt.definition, call)
    return find_mask(attempt.context)


for _name in ("django.dispatch", "django_pgjobs", "django_pgjobs.worker"):
    logging.getLogger(_name).addFilter(_mask_record)
