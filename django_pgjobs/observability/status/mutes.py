"""Muted errors, and when they are reported again."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ...definitions.attempts.errors import family_of

_TIMES_AS_MANY: Final = 10


def is_muted(fingerprint: str | None, dead: int, muted: Mapping[str, int]) -> bool:
    """Return whether an error group is still muted: its dead jobs have not grown tenfold.

    ``dead`` is the group's current count of recently dead jobs. ``muted`` maps each fingerprint
    that was muted in this release to its count at that time.
    """
    before = muted.get(fingerprint or "", muted.get(family_of(fingerprint or "")))
    return before is not None and dead < _TIMES_AS_MANY * max(before, 1)
