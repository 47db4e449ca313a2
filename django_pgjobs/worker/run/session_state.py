"""Recognize the queries after which a session must not serve another job."""

from __future__ import annotations

import re
from typing import Final

_SETS_STATE: Final = re.compile(
    # Some tools put a comment first.
    r"(?:\s|/\*.*?\*/|--[^\n]*\n)*+(?:set\s+(?!local\b|transaction\b|constraints\b)"
    r"|reset\b|listen\b|load\b|prepare\s+(?!transaction\b)"
    r"|create\s+(?:local\s+|global\s+)?temp(?:orary)?\b)",
    re.IGNORECASE | re.DOTALL,
)
_CALLS_FOR_STATE: Final = re.compile(
    r"\bpg_(?:try_)?advisory_lock(?:_shared)?\s*\("
    r"|\bwith hold\b"
    r"|\bset_config\s*\((?![^()]*,\s*true\s*\))"
)
_WORDS: Final = ("advisory_lock", "with hold", "set_config")


def leaves_state(query: str) -> bool:
    """Return whether a query changes session state that outlives its transaction."""
    if any(_SETS_STATE.match(part) for part in query.split(";")):
        return True
    folded = query.lower()
    # Looking for the words first is ten times faster than the regular expression.
    return any(word in folded for word in _WORDS) and bool(_CALLS_FOR_STATE.search(folded))
