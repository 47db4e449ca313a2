"""Sparklines: small bar charts, drawn on the server as paths of an SVG."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

#: Pixels of a chart in a table, and of a bar with its gap.
HEIGHT: Final = 24
STEP: Final = 2


@dataclass(frozen=True, slots=True)
class Sparkline:
    """A bar for each minute: upwards what succeeded, downwards what failed.

    Attributes:
        width: in pixels.
        height: in pixels.
        axis: the line between the two.
        up: the bars upwards.
        down: the bars downwards.
    """

    width: int
    height: int
    axis: str
    up: str
    down: str


def sparkline(
    up: Sequence[int], down: Sequence[int], *, height: int = HEIGHT, step: int = STEP
) -> Sparkline:
    """Return the chart of two rows of the same length, on one scale; the first may be empty.

    The axis is as high as the bars downwards need it to be, and in the middle where there are no
    others. A bar that is not empty is at least a pixel long.

    Args:
        up: what succeeded.
        down: what failed.
        height: in pixels.
        step: pixels of a bar with its gap.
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
