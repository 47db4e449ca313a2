"""Fixtures that give a test the code of each released commit."""

from __future__ import annotations

from functools import cache

import pytest

from tests.releases.catalog import RELEASES, extract


@pytest.fixture(scope="session")
def code_of(tmp_path_factory):
    """Return a function that returns a folder with the files of a release."""
    return cache(lambda release: extract(release, tmp_path_factory.mktemp(str(release))))


@pytest.fixture(params=RELEASES, ids=str)
def release(request):
    """Run the test once for each released commit."""
    return request.param
