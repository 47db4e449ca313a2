"""Bar charts, rendered on the server as SVG: large ones with axes, and sparklines for tables."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import count
from typing import Final, NamedTuple

from django.utils.formats import date_format

from ...monitoring.database.findings import format_number
from ...monitoring.durations import duration, local_time
from ...utils.translation import gettext as _

#: The height of a sparkline, and the width of its bars including their gap, in pixels.
SPARKLINE_HEIGHT: Final = 24
_BAR_WIDTH: Final = 2


class Bar(NamedTuple):
    """One bar of a chart. ``failures`` is the part of its ``total`` that is drawn as failed."""

    tooltip: str
    total: float
    failures: float = 0


@dataclass(frozen=True, slots=True)
class Chart:
    """A chart with axes. Heights and positions are percentages, so that it fits any width.

    Attributes:
        levels: The ticks of the vertical axis, each a position and a label.
        times: The ticks of the horizontal axis, likewise.
    """

    bars: list[Bar]
    levels: list[tuple[int, str]]
    times: list[tuple[float, str]]

    @property
    def filled(self) -> int:
        """The number of bars that have a height."""
        return sum(1 for bar in self.bars if bar.total)


def chart_of_counts(
    since: datetime, period: timedelta, completed: Sequence[int], failed: Sequence[int]
) -> Chart:
    """Chart the completed jobs and failed attempts of consecutive periods."""
    text = _("%(good)s completed, %(bad)s failed")
    bars = []
    for successes, failures in zip(completed, failed, strict=True):
        tooltip = text % {"good": format_number(successes), "bad": format_number(failures)}
        bars.append(Bar(tooltip, successes + failures, failures))
    top = _axis_top(max(bar.total for bar in bars))
    return _chart(since, period, bars, top, labels=(format_number(top), format_number(top // 2)))


def chart_of_times(since: datetime, period: timedelta, times: Sequence[timedelta | None]) -> Chart:
    """Chart a duration for each of consecutive periods, or None if it is unknown."""
    bars = [
        Bar("–", 0) if time is None else Bar(duration(time), time.total_seconds())
        for time in times
    ]
    peak = max(bar.total for bar in bars)
    # Round the axis in the largest unit that the peak exceeds: hours, minutes, seconds or ms.
    unit = next((unit for unit in (3_600, 60, 1) if peak > unit), 0.001)
    top = timedelta(seconds=unit * _axis_top(peak / unit))
    labels = (duration(top), duration(top / 2))
    return _chart(since, period, bars, top.total_seconds(), labels=labels)


def _axis_top(peak: float) -> int:
    """Return the top of an axis: a round number whose half is round too."""
    candidates = (factor * 10**power for power in count() for factor in (2, 4, 6, 10))
    return int(next(top for top in candidates if top >= peak))


def _chart(
    since: datetime, period: timedelta, bars: list[Bar], top: float, *, labels: tuple[str, str]
) -> Chart:
    """Scale the bars to percentages of ``top``, and place the ticks of both axes.

    ``labels`` are those of the top and the middle of the vertical axis.
    """

    def height(value: float) -> float:
        if not value:
            return value
        # One failure among thousands of jobs must be visible.
        return max(2, round(100 * value / top, 1))

    style = "H:i" if period < timedelta(hours=1) else "D H:i"
    starts = [date_format(local_time(since + index * period), style) for index in range(len(bars))]
    # Label about four of the bars with their time.
    tick_step = len(bars) // 4
    bars_per_day = timedelta(days=1) // period
    if tick_step > bars_per_day:
        # Whole days apart, so that all labels have the same time of day.
        tick_step = bars_per_day * round(tick_step / bars_per_day)
    # Put the ticks on round times: multiples of their distance, counted from 1970.
    first_tick = -round(since.timestamp() / period.total_seconds()) % tick_step
    return Chart(
        bars=[
            Bar(f"{start}: {bar.tooltip}", height(bar.total), height(bar.failures))
            for start, bar in zip(starts, bars, strict=True)
        ],
        levels=list(zip((0, 50, 100), (*labels, "0"), strict=True)),
        times=[
            (round(100 * index / len(bars), 1), starts[index])
            for index in range(first_tick, len(bars), tick_step)
        ],
    )


@dataclass(frozen=True, slots=True)
class Sparkline:
    """A chart with one bar per minute: successes above the axis and failures below it.

    ``width`` is in pixels. ``axis``, ``up`` and ``down`` are SVG path data.
    """

    width: int
    axis: str
    up: str
    down: str


def sparkline(up: Sequence[int], down: Sequence[int]) -> Sparkline:
    """Chart two series of equal length on one scale. ``up`` may be empty.

    The axis leaves as much room as the ``down`` bars need, and is centered if there are no others.
    A nonzero value is at least one pixel tall.
    """
    highest = max(up, default=0)
    deepest = max(down, default=0)
    room = SPARKLINE_HEIGHT - 2
    # The pixels below the axis. If both sides have bars, each gets at least 4.
    below = room // 2 if deepest else 0
    if deepest and highest:
        below = min(max(round(room * deepest / (highest + deepest)), 4), room - 4)
    axis = SPARKLINE_HEIGHT - 1 - below
    width = _BAR_WIDTH * max(len(up), len(down))
    return Sparkline(
        width=width,
        axis=f"M0 {axis}.5h{width}",
        up=_bars(up, largest=highest, room=axis - 1, start=f"{axis}v-"),
        down=_bars(down, largest=deepest, room=below, start=f"{axis + 1}v"),
    )


def _bars(values: Sequence[int], largest: int, room: int, start: str) -> str:
    """Return SVG path data with a vertical line for each nonzero value.

    The ``largest`` value is ``room`` pixels long. ``start`` is the path text between a line's x
    and its length: its y, and its direction.
    """
    return "".join(
        f"M{_BAR_WIDTH * index}.5 {start}{max(1, round(room * value / largest))}"
        for index, value in enumerate(values)
        if value
    )
