"""Why a worker can't run a job, in words that are safe for health checks, alerts and all staff.

Workers of 0.9 quote values when they can't rebuild an argument: a validator's message, or a dict's
key. Newer workers quote none, and their messages start differently.

Such an attempt is *refused*: the worker requeues it. *Unbuilt* arguments are those whose stored
data could not be rebuilt as the annotated classes.
"""

from __future__ import annotations

from typing import Final

from django.conf import settings

from ...exceptions import InvalidPayload
from .errors import error_message_text

_UNBUILT: Final = "The stored arguments don't fit their annotations."

_START_IN_0_9: Final = "The argument "


def describe_unbuilt(error: BaseException) -> str:
    """Return the message to store for arguments that could not be rebuilt."""
    return (
        f"{_UNBUILT} {error_message_text(error)}"
        if isinstance(error, InvalidPayload)
        else _UNBUILT
    )


def with_restart_advice(problem: str) -> str:
    """With ``DEBUG``, add the likeliest cause: the worker has started before the last edit."""
    if not settings.DEBUG:
        return problem
    return f"{problem} If you have edited the code, restart the worker, or run it with --reload."


def public_reason(error_class: str | None, message: str) -> str:
    """Return the stored message of a refused attempt, unless it may quote an argument."""
    is_about_arguments = (error_class or "").endswith(f".{InvalidPayload.__name__}")
    if is_about_arguments and message.startswith(_START_IN_0_9):
        return _UNBUILT
    return message
