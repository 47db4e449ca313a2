"""Reasons of operators: checked, and put into a sentence that is kept with what they changed."""

from __future__ import annotations

from typing import Any, Final

from ...definitions.definition import is_text
from ...exceptions import OperationError
from ..actors import name_of

_REASON_BYTES: Final = 10_000


def as_reason(value: object) -> str:
    """Return any value, such as a lazy translation or an exception, as a reason that fits."""
    text = str(value or "")
    encoded = text.encode(errors="replace")
    return (
        text if len(encoded) <= _REASON_BYTES else encoded[:_REASON_BYTES].decode(errors="ignore")
    )


def check_reason(reason: str) -> None:
    """Check that a reason can be kept.

    Raises:
        OperationError: it is no text, or too long.
    """
    if reason and not is_text(reason, _REASON_BYTES):
        raise OperationError(
            f"A reason is text of at most {_REASON_BYTES:,} bytes without NUL, not "
            f"{reason[:40]!r}."
        )


def because(act: str, actor: Any, reason: str) -> str:
    """Return what is kept of an act: who did it, and why.

    Raises:
        OperationError: the reason cannot be kept.
    """
    check_reason(reason)
    return f"{act} by {name_of(actor)}" + (f": {reason}" if reason else ".")
