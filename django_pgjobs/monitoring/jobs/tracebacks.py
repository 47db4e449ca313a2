"""Parse stored tracebacks, and find the frames that belong to the project's own code."""

from __future__ import annotations

import os
import re
import sysconfig
from dataclasses import dataclass
from typing import Final

from django.conf import settings

from ...handler.errors import WORKER_FRAME_PATHS

_FRAME: Final = re.compile(
    r'^  File "(?P<path>[^"\n]+)", line (?P<line>\d+), in (?P<function>.+)\n'
    r"(?:    (?P<source>.+)\n)?",
    re.MULTILINE,
)

#: Marks the start of each later exception in a chain.
_CHAIN: Final = "\nTraceback (most recent call last):\n"

#: Directories that hold installed packages, on any machine.
_INSTALLED: Final = re.compile(r"[/\\](?:site-packages|dist-packages|lib[/\\]python3[.\d]*)[/\\]")


@dataclass(frozen=True, slots=True)
class Frame:
    """A traceback frame.

    Attributes:
        path: relative to the project directory, if the file is inside it.
        source: the line of code; empty if the worker did not have the source.
    """

    path: str
    line: int
    function: str
    source: str


def count_frames(traceback: str) -> int:
    """Return how many frames a traceback has, those of chained exceptions included."""
    return len(_FRAME.findall(traceback))


def own_frames(traceback: str) -> list[Frame]:
    """Return the frames in the project's own code, innermost last.

    They come from the final exception or, if it has no such frames, from the rest of the chain.
    """
    last = traceback[traceback.rfind(_CHAIN) + 1 :] if _CHAIN in traceback else traceback
    return _find_own_frames(last) or _find_own_frames(traceback)


def _find_own_frames(text: str) -> list[Frame]:
    return [
        Frame(
            _relative_path(match["path"]),
            int(match["line"]),
            match["function"],
            match["source"] or "",
        )
        for match in _FRAME.finditer(text)
        if _is_own(match["path"])
    ]


def _is_own(path: str) -> bool:
    if path.startswith("<") or _INSTALLED.search(path):
        return False
    return not path.startswith((*WORKER_FRAME_PATHS, sysconfig.get_paths()["stdlib"]))


def _relative_path(path: str) -> str:
    root = getattr(settings, "BASE_DIR", None) or os.getcwd()
    return path.removeprefix(os.path.join(root, ""))
