"""Why a worker can't run a job, in words that are safe for health checks, alerts and all staff.

A worker *refuses* an attempt that it can't run, and requeues the job. One reason is *unbuilt*
arguments, whose stored data could not be rebuilt as the annotated classes.

The stored message must not quote an argument. Ours don't, but the history may hold some that have
a validator's message or a dict's key. ``public_reason`` recognizes them by their start.
"""

from __future__ import annotations

from typing import Final

from django.conf import settings

from ..exceptions import InvalidPayload
from .errors import error_message_text

_UNBUILT_MESSAGE: Final = "The stored arguments don't fit their annotations."

_MESSAGE_START_IN_0_9: Final = "The argument "


def describe_unbuilt(error: BaseException) -> str:
    """Return the message to store for arguments that could not be rebuilt."""
    if isinstance(error, InvalidPayload):
        return f"{_UNBUILT_MESSAGE} {error_message_text(error)}"
    return _UNBUILT_MESSAGE


def with_restart_advice(problem: str) -> str:
    """With ``DEBUG``, add the likeliest cause: the worker has started before the last edit."""
    if not settings.DEBUG:
        return problem
    return f"{problem} If you have edited the code, restart the worker, or run it with --reload."


def public_reason(error_class: str | None, message: str) -> str:
    """Return the stored message of a refused attempt, unless it may quote an argument."""
    is_about_arguments = (error_class or "").endswith(f".{InvalidPayload.__name__}")
    if is_about_arguments and message.startswith(_MESSAGE_START_IN_0_9):
        return _UNBUILT_MESSAGE
    return message
