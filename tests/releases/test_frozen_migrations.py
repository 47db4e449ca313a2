"""A released migration is never edited: databases that have applied it would not get the edit."""

from __future__ import annotations

import re
from hashlib import sha256
from importlib.resources import files

import pytest

from django_pgjobs.store.ddl import CACHED_PLAN_NAME
from tests.releases.catalog import CHECKSUMS, PREVIOUS

pytestmark = pytest.mark.quick


def checksum(path):
    # A checkout on Windows may have other line endings.
    return sha256(path.read_bytes().replace(b"\r\n", b"\n")).hexdigest()


@pytest.mark.parametrize("name", CHECKSUMS)
def test_a_released_migration_file_is_unchanged(name):
    found = checksum(files("django_pgjobs.migrations").joinpath(name))

    assert found == CHECKSUMS[name], f"Restore {name}, and add a migration instead."


def read_effects(folder, names):
    """Return the statements of some scripts, without comments and without the cached plans."""
    plan = CACHED_PLAN_NAME.strip("^$")
    paths = [folder / name for name in names if name.endswith(".sql")]
    text = "".join(path.read_text(encoding="utf-8") for path in paths if path.exists())
    text = re.sub(r"(?m)^--.*", "", text)
    text = re.sub(
        rf"(?s)CREATE FUNCTION {plan}\(.*?\$\$;|DROP FUNCTION {plan};|{plan}, ", "", text
    )
    return text.split()


def test_the_checksums_are_those_of_the_newest_release(code_of):
    """0.14.4's migrations also had cached plans, and four of them had nothing else."""
    folder = code_of(PREVIOUS) / "django_pgjobs/migrations"
    today = files("django_pgjobs.migrations")

    released = {
        path.relative_to(folder).as_posix(): checksum(path)
        for path in folder.rglob("[0-9]*")
        if path.suffix in {".py", ".sql"}
    }

    changed = sorted(name for name, _ in released.items() - CHECKSUMS.items())

    assert [name for name in changed if not re.search("_plans|0015_", name)] == []
    assert read_effects(today, changed) == read_effects(folder, changed)
