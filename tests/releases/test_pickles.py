"""Old and new processes share a cache during a deploy, and load each other's pickles."""

from __future__ import annotations

import pytest

pytestmark = pytest.mark.exhaustive


def test_pickles_load_in_both_directions(site, previous):
    site.manage("migrate")
    old = site.python("pickles.py", code=previous)
    assert site.python("pickles.py", old) == "loaded"

    new = site.python("pickles.py")
    assert site.python("pickles.py", new, code=previous) == "loaded"
