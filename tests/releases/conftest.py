"""Fixtures that give a test the code of each released commit."""

from __future__ import annotations

from functools import cache

import pytest

from tests.releases.catalog import PREVIOUS, extract
from tests.releases.sites import new_site


@pytest.fixture(scope="session")
def code_of(tmp_path_factory):
    """Return a function that returns a folder with the files of a release."""
    return cache(lambda release: extract(release, tmp_path_factory.mktemp(str(release))))


@pytest.fixture(scope="session")
def previous(code_of):
    """Return the folder with the files of the previous release."""
    return code_of(PREVIOUS)


@pytest.fixture
def site(db, conninfo):
    """Return the test project with an empty database."""
    with new_site(conninfo, "site") as site:
        yield site


@pytest.fixture
def copy(db, conninfo):
    """Return a second one."""
    with new_site(conninfo, "copy") as site:
        yield site
