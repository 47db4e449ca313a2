"""Old and new processes share a cache during a deploy, and load each other's pickles."""

from __future__ import annotations

import pytest

from tests.releases.catalog import RELEASES
from tests.tiers import sample

pytestmark = pytest.mark.slow

#: The last release of each format that has all of the pickled classes.
RECENT = {release.format: release for release in RELEASES if release.format >= 9}


@pytest.mark.parametrize("release", sample(reversed(RECENT.values())), ids=str)
def test_pickles_load_in_both_directions(site, code_of, release):
    site.manage("migrate")
    old = site.python("pickles.py", code=code_of(release))
    assert site.python("pickles.py", old) == "loaded"

    new = site.python("pickles.py")
    assert site.python("pickles.py", new, code=code_of(release)) == "loaded"
