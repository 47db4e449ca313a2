"""A payload storage without folders and with its own exceptions, like Azure's."""

from __future__ import annotations

from datetime import date

import pytest
from django.core.files.storage import Storage, storages

from django_pgjobs.definitions.files import list_files, read_files
from django_pgjobs.exceptions import StorageUnavailable, UndecodablePayload

NAMES = [f"pgjobs/2026-07-0{day}/{'a' * 32}.json" for day in (1, 2, 3)]
PAYLOAD = {"text": {"$file": [NAMES[0], 1, "digest"]}}


class ServiceError(Exception):
    pass


class FlatStorage(Storage):
    """Lists each file by its whole path, and fails every read."""

    def __init__(self):
        self.location = ""
        self.names = {*NAMES, f"{NAMES[1]}.bak", "pgjobs/notes/readme.txt"}
        self.error = ServiceError()

    def listdir(self, path):
        return [], [self.location + name for name in self.names if name.startswith(f"{path}/")]

    def exists(self, name):
        return name in self.names

    def _open(self, name, mode):
        raise self.error


@pytest.fixture
def storage(settings):
    settings.STORAGES = {**settings.STORAGES, "jobs": {"BACKEND": f"{__name__}.FlatStorage"}}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs"}
    return storages["jobs"]


@pytest.mark.parametrize("location", ["", "site/", "pgjobs/"])
def test_only_job_files_of_the_given_days_are_listed(storage, location):
    storage.location = location

    assert list_files(since=date(2026, 7, 2), before=date(2026, 7, 3)) == {NAMES[1]}


def test_a_deleted_file_is_lost(storage):
    storage.names.remove(NAMES[0])

    with pytest.raises(UndecodablePayload, match="deleted"):
        read_files(PAYLOAD)


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({}, id="the file exists"),
        pytest.param({"exists": lambda name: False}, id="exists() hides an error"),
        pytest.param({"listdir": lambda path: (["2026-07-02"], [])}, id="the listing lags"),
        pytest.param({"names": {"pgjobs/notes/readme.txt"}}, id="there are no job files"),
        pytest.param({"names": {NAMES[1]}, "error": PermissionError()}, id="access is denied"),
    ],
)
def test_any_other_failed_read_is_an_outage(storage, changes):
    vars(storage).update(changes)

    with pytest.raises(StorageUnavailable):
        read_files(PAYLOAD)
