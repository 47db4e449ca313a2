"""Fixtures that give each test of a module the database. Only those that connect commit."""

from __future__ import annotations

import pytest

from tests import factories
from tests.fixtures.database import FIRST_EPOCHS


@pytest.fixture(autouse=True)
def database_access(request):
    request.getfixturevalue("tables" if "connect" in request.fixturenames else "db")


@pytest.fixture(autouse=True)
def database_with_first_epochs(request):
    request.getfixturevalue("tables" if "connect" in request.fixturenames else "db")
    yield
    factories.query_value(FIRST_EPOCHS)
