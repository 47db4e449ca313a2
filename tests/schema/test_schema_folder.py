"""``django_pgjobs/schema/`` describes what the migrations create."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest

from tests.fixtures.database import database
from tools.plans import PACKAGE, read_functions

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


def read_folder():
    """Return the folder's SQL. Tables call some functions, and other functions need tables."""
    tables = "".join(path.read_text("utf-8") for path in PACKAGE.glob("schema/tables/*.sql"))
    functions = read_functions().values()
    return [
        (PACKAGE / "schema/types.sql").read_text("utf-8"),
        *(one.text for one in functions if f"{one.name}(" in tables),
        tables,
        *(one.text for one in functions if f"{one.name}(" not in tables),
    ]


def read_catalog(url, scripts=()):
    with psycopg.connect(url) as connection:
        for script in scripts:
            connection.execute(script)
        query = Path(__file__).with_name("catalog.sql").read_text()
        return {line for (line,) in connection.execute(query)}


def test_the_folder_has_the_catalog_of_a_migrated_database(conninfo):
    with database(conninfo, "described", empty=True) as url:
        described = read_catalog(url, read_folder())
    with database(conninfo, "migrated") as url:
        migrated = read_catalog(url)

    assert described == migrated, "Update schema/tables/, add a migration, or run make plans."
