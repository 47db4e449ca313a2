"""Sparklines."""

from __future__ import annotations

import re

import pytest

from django_pgjobs.admin.common.charts import HEIGHT, sparkline


def lengths(path):
    """Return how long each bar is, by its minute."""
    bars = re.findall(r"M(\d+)\.5 (\d+)v(-?)(\d+)", path)
    return {int(x) // 2: int(length) for x, _, _, length in bars}


def test_bars_are_in_proportion_and_none_is_invisible():
    chart = sparkline([0, 1, 500, 1000], [0, 0, 0, 0])

    assert chart.width == 8
    assert lengths(chart.up) == {1: 1, 2: 11, 3: 22}
    assert chart.down == ""


@pytest.mark.parametrize(
    ("up", "down"), [([5], [5]), ([1], [1000]), ([1000], [1]), ([0], [3]), ([0], [0]), ([], [])]
)
def test_a_chart_stays_within_its_height(up, down):
    chart = sparkline(up, down)
    axis = int(re.match(r"M0 (\d+)", chart.axis)[1])

    assert all(length < axis for length in lengths(chart.up).values())
    assert all(axis + 1 + length <= HEIGHT for length in lengths(chart.down).values())
