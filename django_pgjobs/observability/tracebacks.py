"""Tracebacks as they are stored: their frames, and which of them are the site's own code."""

from __future__ import annotations

import os
import re
import sysconfig
from dataclasses import dataclass
from typing import Final

from django.conf import settings

from ..definitions.attempts.errors import BETWEEN

_FRAME: Final = re.compile(
    r'^  File "(?P<path>[^"\n]+)", line (?P<line>\d+), in (?P<function>.+)\n'
    r"(?:    (?P<source>.+)\n)?",
    re.MULTILINE,
)

#: Begins the last of several exceptions that were raised from one another.
_CHAIN: Final = "\nTraceback (most recent call last):\n"

#: Parts of a path below which nobody keeps a site's own code, on whatever machine.
_INSTALLED: Final = re.compile(r"[/\\](?:site-packages|dist-packages|lib[/\\]python3[.\d]*)[/\\]")


@dataclass(frozen=True, slots=True)
class Frame:
    """A place in the code that an exception passed through.

    Attributes:
        path: below the project's directory where it is there.
        line: its number.
        function: its name.
        source: the line; empty where the worker did not have it.
    """

    path: str
    line: int
    function: str
    source: str


def count_frames(traceback: str) -> int:
    """Return how many frames a traceback has, those of chained exceptions included."""
    return len(_FRAME.findall(traceback))


def own_frames(traceback: str) -> list[Frame]:
    """Return the frames of the site's own code, the last one nearest to where it was raised.

    Of the exception that ended the attempt; where that has none, of those that it was raised from.
    """
    last = traceback[traceback.rfind(_CHAIN) + 1 :] if _CHAIN in traceback else traceback
    return _own(last) or _own(traceback)


def _own(text: str) -> list[Frame]:
    return [
        Frame(
            _shortened(match["path"]), int(match["line"]), match["function"], match["source"] or ""
        )
        for match in _FRAME.finditer(text)
        if _is_own(match["path"])
    ]


def _is_own(path: str) -> bool:
    if path.startswith("<") or _INSTALLED.search(path):
        return False
    return not path.startswith((*BETWEEN, sysconfig.get_paths()["stdlib"]))


def _shortened(path: str) -> str:
    root = getattr(settings, "BASE_DIR", None) or os.getcwd()
    return path.removeprefix(os.path.join(root, ""))
