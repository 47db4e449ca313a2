"""Form fields for whole numbers, tenants, times, and durations such as 30 s or 2 h."""

from __future__ import annotations

import re
from datetime import MAXYEAR, UTC, datetime, timedelta
from typing import Any, Final

from django import forms

from ...definitions.definition import JobDefinition
from ...monitoring.durations import local_time
from ...operations.typed_tenants import read_tenant
from ...parsing import ParseError, parse_datetime, parse_duration, parse_integer
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy

_UNITS: Final = {unit: parse_duration(f"1 {unit}") for unit in ("d", "h", "min", "s", "ms")}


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


class TenantIdInput(IntegerField):
    """Like ``TenantField``, for a model's field. A number is an id, as the form shows it."""

    def __init__(self, *, among: frozenset[int] | None, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self.among = among

    def to_python(self, value: Any) -> int | None:
        text = "" if value is None else str(value).strip()
        # The hyphen comes only first, because a UUID may have nothing but digits and hyphens.
        if re.fullmatch(r"[-+]?[\d.,\s]*", text):
            return super().to_python(value)
        return TenantField(among=self.among).clean(text)


class TenantField(forms.CharField):
    """A tenant's id or UUID, or the name or key of a tenant in ``among``.

    If ``among`` is None, the name or key of any tenant is accepted.
    """

    def __init__(self, *, among: frozenset[int] | None = frozenset(), **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self.among = among

    def clean(self, value: Any) -> int | None:
        try:
            text = super().clean(value)
            return read_tenant(text, self.among) if text else None
        except ParseError as error:
            raise forms.ValidationError(error.translated, code="invalid") from None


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


class FutureTimeField(forms.CharField):
    """An optional time, or a duration from now."""

    def prepare_value(self, value: Any) -> Any:
        return f"{local_time(value):%Y-%m-%d %H:%M:%S}" if isinstance(value, datetime) else value

    def has_changed(self, initial: Any, data: Any) -> bool:
        return super().has_changed(self.prepare_value(initial), data)

    def clean(self, value: Any) -> datetime | None:
        text = super().clean(value)
        try:
            return parse_datetime(text, direction="future") if text else None
        except ParseError as error:
            raise forms.ValidationError(error.translated) from None


class PauseEndField(FutureTimeField):
    """When a pause ends, or nothing if it is resumed manually."""

    def __init__(self) -> None:
        super().__init__(
            label=gettext_lazy("Pause until"),
            required=False,
            help_text=gettext_lazy(
                "Such as 2h or 2027-01-31 09:00. Leave empty to resume manually."
            ),
        )

    def clean(self, value: Any) -> datetime | None:
        end = super().clean(value)
        if end is not None and end <= datetime.now(UTC):
            raise forms.ValidationError(_("Enter a time in the future."))
        if end is not None and end.year >= MAXYEAR:
            raise forms.ValidationError(_("%(value)s is out of range.") % {"value": value})
        return end


def count_field(label: Any, help_text: Any) -> IntegerField:
    """Return the field for an optional number of jobs, in the range of an integer column."""
    return IntegerField(
        label=label, help_text=help_text, required=False, min_value=0, max_value=2**31 - 1
    )


def form_errors(form: forms.Form) -> str:
    """Return all errors of a form as one text."""
    return " ".join(str(text) for errors in form.errors.values() for text in errors)


def without_signature(error: Exception, job: JobDefinition) -> str:
    """Return the text of an error about a job's arguments, without its Python signature."""
    return str(error).replace(f"{job.name}{job.call_signature}", job.name)
