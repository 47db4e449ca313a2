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
