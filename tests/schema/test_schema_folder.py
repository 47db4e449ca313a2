"""``django_pgjobs/schema/`` describes what the migrations create."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest

from django_pgjobs.migrations._sql import FOLDER
from django_pgjobs.store.ddl import list_scripts
from tests.fixtures.database import database

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


def read_catalog(url, scripts=()):
    with psycopg.connect(url) as connection:
        for script in scripts:
            connection.execute(script)
        query = Path(__file__).with_name("catalog.sql").read_text()
        return {line for (line,) in connection.execute(query)}


def test_the_folder_has_the_catalog_of_a_migrated_database(conninfo):
    with database(conninfo, "described", empty=True) as url:
        described = read_catalog(url, list_scripts())
    with database(conninfo, "migrated", empty=True) as url:
        migrated = read_catalog(url, map(Path.read_bytes, sorted(FOLDER.glob("*.up.sql"))))

    assert described == migrated, "Update schema/tables/, add a migration, or run make schema."
