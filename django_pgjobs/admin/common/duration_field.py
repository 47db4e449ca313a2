"""A form field for durations such as 30 s, 5 min, 2 h or 1 day."""

from __future__ import annotations

from datetime import timedelta
from typing import Any, Final

from django import forms

from ...parsing import ParseError, parse_duration

_UNITS: Final = {unit: parse_duration(f"1 {unit}") for unit in ("d", "h", "min", "s", "ms")}


class ShortDurationField(forms.DurationField):
    """A duration with a unit. Also accepts Django's formats, such as 0:05:00."""

    def prepare_value(self, value: Any) -> Any:
        """Format a duration in the largest unit that divides it evenly."""
        if not isinstance(value, timedelta):
            return value
        for name, unit in _UNITS.items():
            if not value % unit:
                return f"{value // unit} {name}"
        return str(value)

    def to_python(self, value: Any) -> timedelta | None:
        if value is None or not str(value).strip():
            return None
        try:
            return parse_duration(value)
        except ParseError as error:
            raise forms.ValidationError(error.translated, code="invalid") from None
