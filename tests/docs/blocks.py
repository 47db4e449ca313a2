"""The blocks of code of a page."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"

_BLOCK = re.compile(
    r"^```(?:\{code-block\} )?(?P<language>\w+)\n(?::caption: (?P<caption>[^\n]+)\n\n)?"
    r"(?P<code>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)
#: A comment in a block's first line, which usually names its file.
_COMMENT = re.compile(r"(?:#|<!--) (?P<caption>.+?)(?: -->)?\n")


@dataclass(frozen=True)
class Block:
    """A block of code and what stands above it."""

    language: str
    caption: str
    code: str


def blocks_of(page: Path) -> Iterator[Block]:
    """Yield the blocks of a page, in order."""
    for found in _BLOCK.finditer(page.read_text(encoding="utf-8")):
        caption = found["caption"] or ""
        if not caption and (comment := _COMMENT.match(found["code"])):
            caption = comment["caption"]
        yield Block(found["language"], caption, found["code"])


def rows(text):
    """Return the cells of all tables of a page, without backquotes, by their first cell."""
    text = re.sub(r"(?m)^\| \[(`\w+`)\]\(\S+\) \|", r"| \1 |", text)  # A name may be a link.
    lines = [line for line in text.splitlines() if line.startswith("| ")]
    cells = [[cell.strip() for cell in line.strip("|").split(" | ")] for line in lines]
    return {row[0].strip("` "): [cell.strip("`") for cell in row] for row in cells}
