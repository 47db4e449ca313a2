"""Fixtures of the tests in a browser."""

from __future__ import annotations

import pytest

from tests.admin.conftest import definitions  # noqa: F401
from tests.night import Night


@pytest.fixture
def pages(connection):
    """Fill the tables with an incident, and return the URL of each page by name."""
    night = Night()
    night.fill(connection)
    return night.pages()
