"""A form field for whole numbers that doesn't misread a thousands separator."""

from __future__ import annotations

from typing import Any

from django import forms

from ...parsing import ParseError, parse_integer


class IntegerField(forms.IntegerField):
    """Rejects ``1.000``, which Django reads as 1 although many people mean a thousand."""

    def to_python(self, value: Any) -> int | None:
        number = super().to_python(value)
        if number is not None and not self.localize:
            try:
                parse_integer(value)
            except ParseError as error:
                raise forms.ValidationError(error.translated, code="invalid") from None
        return number


def count_field(label: Any, help_text: Any) -> IntegerField:
    """Return the field for an optional number of jobs, in the range of an integer column."""
    return IntegerField(
        label=label, help_text=help_text, required=False, min_value=0, max_value=2**31 - 1
    )
