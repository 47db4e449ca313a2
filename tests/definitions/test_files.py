"""Which files of the payload storage are written, listed, read and deleted."""

from __future__ import annotations

import json
from datetime import date

import pytest
from django.core.files.base import ContentFile
from django.core.files.storage import storages

from django_pgjobs.arguments.payloads import encode
from django_pgjobs.definitions.files import (
    delete_files,
    list_files,
    offload,
    read_files,
    read_remaining_files,
    referenced_files,
)
from django_pgjobs.exceptions import StorageUnavailable
from tests.app.jobs import collect

NAMES = [f"pgjobs/2026-07-0{day}/{'a' * 32}.json" for day in (1, 2, 3)]
FOREIGN = f"{NAMES[1]}.bak"


@pytest.fixture(autouse=True)
def storage(settings):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": memory}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs", "MAX_PAYLOAD_BYTES": 1000}
    for name in (*NAMES, FOREIGN):
        storages["jobs"].save(name, ContentFile(b"7"))
    return storages["jobs"]


def reference(name):
    return {"$file": [name, 1, "another digest"]}


def test_a_listing_includes_its_first_day_but_not_its_last():
    assert list_files(since=date(2026, 7, 2), before=date(2026, 7, 3)) == {NAMES[1]}


def test_a_file_with_a_foreign_name_is_neither_read_nor_deleted(storage):
    delete_files([FOREIGN, *NAMES])

    assert list_files() == set()
    assert storage.exists(FOREIGN)
    assert referenced_files({"text": reference(FOREIGN)}) == {}


def test_every_lost_file_is_reported_and_the_payload_stays_as_it_is():
    payload = {"a": reference(NAMES[0]), "b": reference(NAMES[1]), "c": 7}

    remaining, lost = read_remaining_files(payload)

    assert (remaining, len(lost), len(payload)) == ({"c": 7}, 2, 3)


def test_a_process_without_the_storage_names_the_setting(settings):
    settings.PGJOBS = {}

    with pytest.raises(StorageUnavailable, match="PAYLOAD_STORAGE"):
        read_files({"text": reference(NAMES[0])})


def test_arguments_move_until_the_rest_fits(db):
    # With two references, the rest takes exactly the limit.
    arguments = {"a": "x" * 682, "b": "é" * 400, "c": "x" * 900}

    stored = json.loads(offload(encode(arguments), collect.definition))

    assert {name: file.size for name, file in referenced_files(stored).items()} == {
        "b": 802,
        "c": 902,
    }
    assert read_files(stored) == arguments
