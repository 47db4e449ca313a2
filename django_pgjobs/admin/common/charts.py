"""Sparklines: small bar charts, rendered on the server as SVG paths."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

#: The height of a chart in a table, and the width of a bar including its gap, in pixels.
HEIGHT: Final = 24
STEP: Final = 2


@dataclass(frozen=True, slots=True)
class Sparkline:
    """A chart with one bar per minute: successes above the axis and failures below it.

    ``width`` and ``height`` are in pixels. ``axis``, ``up`` and ``down`` are SVG path data.
    """

    width: int
    height: int
    axis: str
    up: str
    down: str


def sparkline(
    up: Sequence[int], down: Sequence[int], *, height: int = HEIGHT, step: int = STEP
) -> Sparkline:
    """Chart two series of equal length on one scale. ``up`` may be empty.

    The axis leaves as much room as the ``down`` bars need, and is centered if there are no others.
    A nonzero value is at least one pixel tall.
    """
    highest, deepest = max(up, default=0), max(down, default=0)
    room = height - 2
    below = room // 2 if deepest else 0
    if deepest and highest:
        below = min(max(round(room * deepest / (highest + deepest)), 4), room - 4)
    axis = height - 1 - below
    width = step * max(len(up), len(down))
    return Sparkline(
        width,
        height,
        f"M0 {axis}.5h{width}",
        _bars(up, highest, axis - 1, f"{axis}v-", step),
        _bars(down, deepest, below, f"{axis + 1}v", step),
    )


def _bars(values: Sequence[int], largest: int, room: int, start: str, step: int) -> str:
    return "".join(
        f"M{step * index + (step - 1) / 2} {start}{max(1, round(room * value / largest))}"
        for index, value in enumerate(values)
        if value
    )
