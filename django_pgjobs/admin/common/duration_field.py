"""A form field for durations such as 30 s, 5 min, 2 h or 1 day."""

from __future__ import annotations

import re
from datetime import timedelta
from typing import Any, ClassVar, Final

from django import forms
from django.utils.translation import gettext_lazy as _

_TEXT: Final = re.compile(r"(\d{1,9}(?:[.,]\d{1,6})?)\s*([a-z]+)", re.ASCII)

#: English and German names of each unit. The first name is used for display.
_UNITS: Final = (
    (timedelta(days=1), ("d", "day", "days", "tag", "tage")),
    (timedelta(hours=1), ("h", "hour", "hours", "std", "stunde", "stunden")),
    (timedelta(minutes=1), ("min", "m", "minute", "minutes", "minuten")),
    (timedelta(seconds=1), ("s", "sec", "second", "seconds", "sek", "sekunde", "sekunden")),
    (timedelta(milliseconds=1), ("ms",)),
)


class ShortDurationField(forms.DurationField):
    """A duration with a unit. Also accepts Django's formats, such as 0:05:00."""

    default_error_messages: ClassVar[Any] = {
        "invalid": _("Enter a duration such as 30 s, 5 min, 2 h or 1 day.")
    }

    def prepare_value(self, value: Any) -> Any:
        """Format a duration in the largest unit that divides it evenly."""
        if not isinstance(value, timedelta):
            return value
        for unit, names in _UNITS:
            if not value % unit:
                return f"{value // unit} {names[0]}"
        return str(value)

    def to_python(self, value: Any) -> timedelta | None:
        found = _TEXT.fullmatch(value.strip().lower()) if isinstance(value, str) else None
        if found is None:
            return super().to_python(value)
        for unit, names in _UNITS:
            if found[2] in names:
                return float(found[1].replace(",", ".")) * unit
        raise forms.ValidationError(self.error_messages["invalid"], code="invalid")
