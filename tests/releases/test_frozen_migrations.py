"""A released migration is never edited: databases that have applied it would not get the edit."""

from __future__ import annotations

from hashlib import sha256
from importlib.resources import files

import pytest

from tests.releases.catalog import CHECKSUMS, PREVIOUS

pytestmark = pytest.mark.quick


def checksum(path):
    # A checkout on Windows may have other line endings.
    return sha256(path.read_bytes().replace(b"\r\n", b"\n")).hexdigest()


@pytest.mark.parametrize("name", CHECKSUMS)
def test_a_released_migration_file_is_unchanged(name):
    found = checksum(files("django_pgjobs.migrations").joinpath(name))

    assert found == CHECKSUMS[name], f"Restore {name}, and add a migration instead."


def test_the_checksums_are_those_of_the_newest_release(code_of):
    folder = code_of(PREVIOUS) / "django_pgjobs/migrations"

    released = {
        path.relative_to(folder).as_posix(): checksum(path)
        for path in folder.rglob("[0-9]*")
        if path.suffix in {".py", ".sql"} and not path.name.endswith(".down.sql")
    }

    assert released == CHECKSUMS
