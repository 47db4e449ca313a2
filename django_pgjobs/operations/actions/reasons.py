"""Validate the reason that an operator gives, and format it for storage."""

from __future__ import annotations

from typing import Final

from ...definitions.definition import is_text
from ...exceptions import OperationError
from ...parsing import plain_label, short_repr
from ..access.actors import Actor, actor_name

_REASON_BYTES: Final = 10_000


def as_reason(value: object) -> str:
    """Convert any value, such as a lazy translation or an exception, to a valid reason."""
    text = str(value or "")
    if len(encoded := text.encode(errors="replace")) > _REASON_BYTES:
        text = encoded[:_REASON_BYTES].decode(errors="ignore")
    check_reason(text)
    return text


def check_reason(reason: str) -> None:
    """Check that a reason can be stored.

    Raises:
        OperationError: it isn't valid text, or it is too long.
    """
    if reason and not is_text(plain_label(reason), _REASON_BYTES):
        raise OperationError(
            f"The reason must be text of at most {_REASON_BYTES:,} bytes without NUL characters, "
            f"not {short_repr(reason)}."
        )


def format_attribution(verb: str, actor: Actor, reason: str) -> str:
    """Return who did something and why, as in "Cancelled by anna: duplicate order".

    Raises:
        OperationError: the reason can't be stored.
    """
    check_reason(reason)
    return f"{verb} by {actor_name(actor)}" + (f": {reason}" if reason else ".")
