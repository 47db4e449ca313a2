"""Fixtures of the tests in a browser."""

from __future__ import annotations

import pytest

from tests.admin.conftest import definitions  # noqa: F401
from tests.night import Night


@pytest.fixture
def pages(connection):
    """Fill the tables with a bad night; return the address of each page by its name."""
    night = Night()
    night.fill(connection)
    return night.pages()
