"""Lay out a dependency graph as boxes and lines, for ``pgjobs/includes/graph.html``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Final

#: The size of a box, in pixels.
_WIDTH: Final = 190
_HEIGHT: Final = 44

#: The horizontal and vertical grid spacing, for a graph that runs to the right or downward.
_RIGHTWARD: Final = 250, 58
_DOWNWARD: Final = 204, 72

#: More levels than this don't fit side by side.
_LEVELS_ACROSS: Final = 4

#: A graph with more nodes is unreadable.
NODES_AT_MOST: Final = 20


@dataclass(frozen=True, slots=True)
class Node:
    """A box of the graph.

    Attributes:
        key: identifies it among the ``parents`` of other nodes.
        name: the first line of its label.
        text: the second line.
        state: the job status whose color it gets.
        url: where it links to, if anywhere.
        is_current: whether it is the subject of the page.
    """

    key: Hashable
    parents: Sequence[Hashable]
    name: str
    text: str
    state: str
    url: str = ""
    is_current: bool = False


@dataclass(frozen=True, slots=True)
class Graph:
    """Nodes with their x and y, and SVG paths from each node to its dependents."""

    width: int
    height: int
    boxes: Sequence[tuple[Node, int, int]]
    lines: Sequence[str]


def draw_graph(nodes: Sequence[Node]) -> Graph:
    """Lay out nodes, given with parents first: left to right, or downward for a long chain."""
    levels = _assign_levels(nodes)
    sizes = Counter(levels.values())
    is_downward = len(sizes) > max(_LEVELS_ACROSS, *sizes.values())
    step_x, step_y = _DOWNWARD if is_downward else _RIGHTWARD
    positions: dict[Hashable, tuple[int, int]] = {}
    for key, level in levels.items():
        position_in_level = sum(levels[other] == level for other in positions)
        column, row = (position_in_level, level) if is_downward else (level, position_in_level)
        positions[key] = (column * step_x + 1, row * step_y + 1)
    draw_line = _downward_line if is_downward else _rightward_line
    lines = [
        draw_line(positions[parent], positions[node.key])
        for node in nodes
        for parent in node.parents
        if parent in positions and parent != node.key
    ]
    return Graph(
        width=max(x for x, _y in positions.values()) + _WIDTH + 1,
        height=max(y for _x, y in positions.values()) + _HEIGHT + 1,
        boxes=[(node, *positions[node.key]) for node in nodes],
        lines=lines,
    )


def _assign_levels(nodes: Sequence[Node]) -> dict[Hashable, int]:
    """Return each node's level, which follows those of its parents."""
    levels = {node.key: 0 for node in nodes}
    for node in nodes:
        parent_levels = [levels[key] for key in node.parents if key in levels]
        # A step of a batch may depend on its own job name. It stays in the first level.
        if parent_levels and node.key not in node.parents:
            levels[node.key] = max(parent_levels) + 1
    return levels


def _rightward_line(start: tuple[int, int], end: tuple[int, int]) -> str:
    x1 = start[0] + _WIDTH
    y1 = start[1] + _HEIGHT // 2
    x2 = end[0]
    y2 = end[1] + _HEIGHT // 2
    middle = (x1 + x2) // 2
    return f"M{x1} {y1}C{middle} {y1} {middle} {y2} {x2} {y2}"


def _downward_line(start: tuple[int, int], end: tuple[int, int]) -> str:
    x1 = start[0] + _WIDTH // 2
    y1 = start[1] + _HEIGHT
    x2 = end[0] + _WIDTH // 2
    y2 = end[1]
    middle = (y1 + y2) // 2
    return f"M{x1} {y1}C{x1} {middle} {x2} {middle} {x2} {y2}"
