"""``django_pgjobs/schema/`` describes what the migrations create, squashed or one by one."""

from __future__ import annotations

import pytest
from django.apps import apps
from django.db.migrations.autodetector import MigrationAutodetector
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.state import ProjectState

from django_pgjobs.migrations._sql import FOLDER
from django_pgjobs.store.ddl import list_scripts
from tests.fixtures.database import database
from tests.schema.migrating import SQUASHED, read_catalog, without_retired

ONE_BY_ONE = sorted(FOLDER.glob("*.up.sql"))
AT_ONCE = [
    FOLDER / f"squashed/{SQUASHED}.up.sql",
    *(path for path in ONE_BY_ONE if path.name[:4] > SQUASHED[-4:]),
]


@pytest.mark.quick
@pytest.mark.django_db
def test_the_folder_has_the_catalog_of_a_migrated_database(conninfo):
    with database(conninfo, "described", empty=True) as url:
        described = read_catalog(url, list_scripts())

    for paths in (ONE_BY_ONE, AT_ONCE):
        with database(conninfo, "migrated", empty=True) as url:
            migrated = read_catalog(url, [path.read_bytes() for path in paths])
        assert without_retired(migrated) == described, "Write a migration, and run make schema."


@pytest.mark.slow
def test_the_replaced_migrations_agree_with_the_models():
    """``makemigrations`` looks only at the squashed one."""
    loader = MigrationLoader(None, replace_migrations=False)
    migrated = loader.project_state(max(loader.graph.leaf_nodes("django_pgjobs")))

    changes = MigrationAutodetector(migrated, ProjectState.from_apps(apps)).changes(loader.graph)

    assert "django_pgjobs" not in changes
