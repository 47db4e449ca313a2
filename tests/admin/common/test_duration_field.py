"""The form field of durations."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django import forms

from django_pgjobs.admin.common.fields import ShortDurationField

FIELD = ShortDurationField(required=False)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("30 s", 30), ("1min", 60), ("1,5 h", 5_400), ("2 days", 172_800), ("0:05:00", 300)],
)
def test_a_duration_is_read_as_people_write_it(text, seconds):
    duration = FIELD.clean(text)

    assert duration == timedelta(seconds=seconds)
    assert FIELD.clean(FIELD.prepare_value(duration)) == duration


@pytest.mark.parametrize("text", ["5 moons", "soon", "min"])
def test_anything_else_is_rejected_with_an_example(text):
    with pytest.raises(forms.ValidationError, match="30 s"):
        FIELD.clean(text)


@pytest.mark.parametrize("text", ["1:30", "0:30", "1,000 ms"])
def test_an_ambiguous_duration_is_rejected_with_the_cause(text):
    with pytest.raises(forms.ValidationError, match="ambiguous"):
        FIELD.clean(text)
