"""An erasure deletes this database's argument files by any route, and no other database's."""

from __future__ import annotations

import json

import pytest
from django.core.files.storage import FileSystemStorage
from django.core.management import CommandError
from django.db import connections, transaction

from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations import Person, erase
from tests.app.jobs import echo
from tests.management.calls import answer

pytestmark = pytest.mark.usefixtures("tables")

ANN = Person(tag="ann")


@pytest.fixture
def enqueue(settings, tmp_path):
    """Return a function that enqueues a job with a file, and can replace parts of its name."""
    backend = "django.core.files.storage.FileSystemStorage"
    storage = {"BACKEND": backend, "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "jobs": storage}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs", "MAX_PAYLOAD_BYTES": 1000}

    def enqueue(tag="ann", route="", server=""):
        job = ActiveJob.objects.filter(pk=echo.using(tags=[tag]).enqueue("x" * 2000).id)
        file = tmp_path / job.get().payload["value"]["$file"][0]
        stem = (route * 12 or file.stem[:12]) + (server * 7 or file.stem[12:19]) + file.stem[19:]
        job.update(payload=json.loads(json.dumps(job.get().payload).replace(file.stem, stem)))
        return file.rename(file.with_stem(stem))

    return enqueue


def test_a_file_that_came_through_another_route_is_deleted(enqueue):
    file = enqueue(route="0")

    assert erase(ANN).kept_files == []
    assert not file.exists()
    assert CompletedJob.objects.get().meta is None


def test_a_tenants_erasure_deletes_only_its_files(enqueue):
    own = enqueue()
    ActiveJob.objects.update(tenant_id=7)
    other = enqueue()

    answer("pgjobs_erase", tenant=7)

    assert (own.exists(), other.exists()) == (False, True)


def test_a_route_is_recognized_after_a_restart_by_a_newer_file(enqueue):
    old, new = enqueue(route="0", server="0"), enqueue("bob", route="0")

    erase(ANN)

    assert (old.exists(), new.exists()) == (False, True)


def test_a_file_from_before_a_failover_to_another_host_is_deleted(enqueue, monkeypatch):
    file = enqueue(server="0")
    entry = connections["default"].settings_dict
    host = connections["default"].connection.info.host
    # Another name of the same server.
    other = (
        f"{host}/."
        if host.startswith("/")
        else "localhost"
        if host != "localhost"
        else "127.0.0.1"
    )
    monkeypatch.setitem(entry, "HOST", f"{other},{host}")

    assert erase(ANN).kept_files == []
    assert not file.exists()


def test_the_file_of_another_installation_is_kept_until_a_rerun_claims_it(enqueue):
    file = enqueue(route="0", server="0")

    for _ in range(2):
        with pytest.raises(CommandError, match=file.name):
            answer("pgjobs_erase", tag="ann")

    assert file.exists()
    assert CompletedJob.objects.get().payload == {"$erased": True}
    answer("pgjobs_erase", "--all-files", tag="ann")
    assert not file.exists()
    assert CompletedJob.objects.get().meta is None


def test_a_kept_file_is_forgotten_when_it_is_gone(enqueue):
    file = enqueue(route="0", server="0")
    assert erase(ANN).kept_files
    file.unlink()

    assert erase(ANN).kept_files == []


def test_a_rerun_deletes_the_file_after_the_storage_failed(enqueue, monkeypatch):
    file = enqueue()
    with monkeypatch.context() as patch:
        patch.setattr(FileSystemStorage, "delete", None)
        with pytest.raises(OperationError, match=file.name):
            erase(ANN)

    erase(ANN)

    assert not file.exists()


def test_only_argument_files_are_deleted(enqueue, tmp_path):
    enqueue()
    erase(ANN)
    (tmp_path / "contract.pdf").touch()
    CompletedJob.objects.update(meta={"kept_files": ["contract.pdf"]})

    erase(ANN, all_files=True)

    assert (tmp_path / "contract.pdf").exists()


def test_a_rollback_keeps_the_file(enqueue):
    file = enqueue()

    with transaction.atomic():
        erase(ANN)
        transaction.set_rollback(True)

    assert file.exists()


def test_a_file_that_cannot_be_searched_is_reported(enqueue):
    enqueue().unlink()

    done = erase(Person(arguments={"value": "ann"}))

    assert (done.unreadable, len(done.lost_files)) == ([f"job {ActiveJob.objects.get().pk}"], 1)
