"""Keep encrypted arguments out of stored and logged errors. Nothing here raises."""

from __future__ import annotations

from dataclasses import replace

from ....handler.error_masks import (
    ErrorMask,
    find_mask,
    is_mask_prepared,
    loggable,
    prepare_mask,
)
from ....handler.errors import MAX_MESSAGE, MAX_TRACEBACK
from ....store.finish import UnsuccessfulEnding
from ...attempts import Attempt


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


def _mask_of(attempt: Attempt) -> ErrorMask | None:
    if not is_mask_prepared(attempt.context):
        # The error of one job in a chunk may quote the arguments of any other.
        call = [(member.job, member.context) for member in attempt.chunk_members]
        prepare_mask(attempt.definition, call)
    return find_mask(attempt.context)
