"""Placeholders for the parts of a step's exception that are not recorded."""

from __future__ import annotations

from typing import Any, NoReturn

from ...arguments.payloads import encode
from ...arguments.secret_values import find_secret
from ...definitions.privacy.masking import REDACTED
from ...exceptions import StepError


class Unrecorded:
    """Replaces an object that can't be stored. Using it raises, so a replay can't diverge."""

    def __init__(self, numbers: dict[str, int] | None = None) -> None:
        vars(self).update(numbers or {})

    def __getattr__(self, name: str) -> NoReturn:
        raise _refusal(f"The attribute {name!r} of an object in a step's exception")

    def __repr__(self) -> str:
        return "<not recorded>"

    def _refuse(self, *_args: object, **_kwargs: object) -> NoReturn:
        raise _refusal("This part of a step's exception")

    __getitem__ = __iter__ = __len__ = __call__ = __bool__ = __eq__ = __hash__ = _refuse


def _refusal(part: str) -> StepError:
    return StepError(
        f"{part} could not be recorded, so a replay can't use it. Examine it inside the step, and "
        "return or raise plain values."
    )


def integer_attributes(value: object) -> dict[str, int]:
    """Return an unknown object's integer attributes. Its strings may contain credentials."""
    fields = getattr(value, "__dict__", {})
    return {name: field for name, field in fields.items() if isinstance(field, int)}


def redact(value: Any, name: object = "") -> Any:
    """Replace the strings in plain data that look like secrets, by their name or their prefix."""
    if type(value) is dict:
        return {key: redact(member, key) for key, member in value.items()}
    if type(value) in {list, tuple}:
        return type(value)(redact(member, name) for member in value)
    is_secret = type(value) is str and find_secret(encode({str(name): value})) is not None
    return REDACTED if is_secret else value
