"""Durations in words."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.utils import translation

from django_pgjobs.monitoring.durations import duration


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0, "0 s"),
        (0.0004, "1 ms"),
        (0.012, "12 ms"),
        (0.42, "0.4 s"),
        (59, "59 s"),
        (192, "3 min 12 s"),
        (2_581, "43 min"),
        (7_200, "2 h"),
        (7_260, "2 h 1 min"),
        (18_060, "5 h"),
        (3_599, "1 h"),
        (21_599, "6 h"),
        (259_199, "3 days"),
        (259_201, "3 days"),
        (780_000, "9 days"),
    ],
)
def test_longer_durations_are_shown_less_precisely(seconds, text):
    assert duration(timedelta(seconds=seconds)) == text


def test_a_duration_is_localized():
    with translation.override("de"):
        assert duration(timedelta(seconds=0.42)) == "0,4 s"
