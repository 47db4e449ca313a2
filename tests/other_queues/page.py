"""The code in the tables of the page for other queues."""

from __future__ import annotations

import re
from typing import NamedTuple

from tests.docs.blocks import DOCS, blocks_of

GUIDE = DOCS / "start" / "migrating-from-other-queues.md"
PAGE = DOCS / "reference" / "other-queues.md"
BLOCKS = {block.caption: block.code for page in (GUIDE, PAGE) for block in blocks_of(page)}


class Row(NamedTuple):
    """The pieces of code in the first two cells of a row."""

    old: list[str]
    new: list[str]


def find_row(queue: str, text: str) -> Row:
    """Return the only row of a queue's table whose first cell has this text."""
    sections = PAGE.read_text(encoding="utf-8").split("\n## ")
    (section,) = [one for one in sections if one.startswith(queue)]
    rows = [line.split(" | ")[:2] for line in section.splitlines() if line.startswith("| `")]
    (cells,) = [cells for cells in rows if text in cells[0]]
    return Row(*(re.findall(r"`([^`]+)`", cell) for cell in cells))
