"""The documented order of locks covers each statement whose header says that it waits."""

from __future__ import annotations

import re
from pathlib import Path

from django_pgjobs.store.sql import sources

PAGE = Path(__file__).parents[2] / "docs/internals/architecture.md"
LOCKS = re.compile(r"^-- Locks .*(?:\n--    .*)*", re.MULTILINE)
WAITS = re.compile(r"(?<!no enqueue )\b(?:[Ww]aits|waiting)\b")


def test_each_statement_that_waits_has_a_place_in_the_order():
    _, _, section = PAGE.read_text(encoding="utf-8").partition("### Lock order")
    waiting = {
        name.rpartition("/")[2]
        for name, source in sources().items()
        if WAITS.search("".join(LOCKS.findall(source.text)))
    }

    assert "lock_followers" in waiting
    assert waiting - set(re.findall(r"`(\w+)`", section)) == set()
