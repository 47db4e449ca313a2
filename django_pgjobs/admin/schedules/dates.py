"""A schedule's start and end in its form, as text in the schedule's own time zone."""

from __future__ import annotations

from datetime import date, datetime
from typing import Any

from django import forms
from django.contrib.admin.widgets import AdminTextInputWidget
from django.core.exceptions import ValidationError

from ...cron.dates import in_utc, read_date
from ...cron.timetables import get_zone
from ...exceptions import InvalidSchedule
from ...utils.parsing import ParseError, parse_date, parse_datetime
from ...utils.translation import gettext as _


def date_field(label: Any, help_text: Any) -> forms.CharField:
    """Return a text field, because Django's would read the time in the user's zone."""
    return forms.CharField(
        label=label, help_text=help_text, required=False, widget=AdminTextInputWidget
    )


def read_typed_date(name: str, text: str, timezone: str) -> datetime | None:
    """Read ``start_at`` or ``end_at``, or raise a ValidationError for that field."""
    if not text:
        return None
    try:
        return in_utc(read_date(name, _parse(text, timezone), timezone), timezone)
    except ParseError as error:
        raise ValidationError({name: error.translated}) from None
    except InvalidSchedule:
        raise ValidationError({name: _("%(value)s is out of range.") % {"value": text}}) from None


def _parse(text: str, timezone: str) -> date:
    try:
        return parse_date(text)
    except ParseError:
        return parse_datetime(text, zone=get_zone(timezone))
