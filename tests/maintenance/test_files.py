"""Maintenance deletes the files of large arguments that have outlived the history."""

from __future__ import annotations

import threading
from datetime import UTC, datetime, timedelta

import pytest
import time_machine
from django.core.files.storage import FileSystemStorage, storages
from django.db import connections
from django.db.models import F

from django_pgjobs.conf import get_settings, get_shards
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.maintenance import maintainer
from django_pgjobs.maintenance.files import FileSweeper
from django_pgjobs.maintenance.maintainer import Maintainer, list_services
from django_pgjobs.maintenance.stand_in import StandIn
from django_pgjobs.models.internal import MaintenanceState
from tests.app.jobs import echo
from tests.fixtures.workers import PATIENCE

pytestmark = pytest.mark.usefixtures("tables")

DAY = timedelta(days=1)


class Remote(FileSystemStorage):
    """A storage that can hang or be down."""

    is_down = False

    def __init__(self, **options):
        super().__init__(**options)
        self.responds = threading.Event()
        self.responds.set()

    def listdir(self, path):
        assert self.responds.wait(PATIENCE)
        if self.is_down:
            raise ConnectionRefusedError("Nobody answers")
        return super().listdir(path)

    def delete(self, name):
        assert connections["default"].connection is None, "Handlers may need that connection"
        super().delete(name)


@pytest.fixture(autouse=True)
def storage(settings, tmp_path, monkeypatch):
    monkeypatch.setattr(maintainer, "_RETRY", 0.01)
    configured = {"BACKEND": f"{__name__}.Remote", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "jobs": configured}
    settings.PGJOBS = {
        "PAYLOAD_STORAGE": "jobs",
        "MAX_PAYLOAD_BYTES": 1000,
        "MAINTENANCE_DDL": False,
    }
    return storages["jobs"]


@pytest.fixture
def write(tmp_path):
    """Return a function that writes an argument's file some days ago, and returns its path."""

    def write(days_ago=100, *, has_job=False):
        before = set(tmp_path.rglob("*.json"))
        with time_machine.travel(datetime.now(UTC) - days_ago * DAY):
            (echo.enqueue if has_job else echo.prepare)("large" * 1000)
        (path,) = set(tmp_path.rglob("*.json")) - before
        return path

    return write


def run(kind=Maintainer):
    assert kind.from_settings(get_settings(), Registry()).run_once() == {}


@pytest.mark.quick
def test_only_our_unused_files_that_are_older_than_the_history_are_deleted(write):
    expired = write(91)
    of_another_installation = expired.with_stem("0" * 32)
    of_another_installation.touch()
    of_a_waiting_job = write(has_job=True)
    of_a_backup = write(90)

    run()

    assert not expired.exists()
    assert all(path.exists() for path in (of_another_installation, of_a_waiting_job, of_a_backup))


def test_the_shortest_retention_keeps_a_file_whose_job_may_yet_commit(write, settings):
    settings.PGJOBS = settings.PGJOBS | {"HISTORY_RETENTION": timedelta(0)}
    files = [write(1), write(2)]

    run()

    assert [path.exists() for path in files] == [True, False]


@pytest.mark.parametrize("setting", [{"HISTORY_RETENTION": None}, {"DETACH_PARTITIONS": True}])
def test_a_site_that_keeps_or_archives_its_history_keeps_its_files(write, settings, setting):
    settings.PGJOBS = settings.PGJOBS | setting
    path = write()

    run()

    assert path.exists()


def test_a_stand_in_deletes_files_only_after_its_week(write):
    path = write()
    run(StandIn)
    assert path.exists()

    MaintenanceState.objects.update(stand_in_since=F("stand_in_since") - 7 * DAY)
    run(StandIn)

    assert not path.exists()


@pytest.mark.parametrize("time_passed", [DAY, -2 * DAY], ids=["next day", "clock set back"])
def test_all_processes_together_sweep_once_a_day(write, time_passed):
    run()
    path = write()
    run()
    assert path.exists()

    MaintenanceState.objects.update(files_swept_at=F("files_swept_at") - time_passed)
    run()

    assert not path.exists()


def test_a_hanging_storage_delays_no_service_and_gets_no_second_sweep(write, storage, connection):
    path = write()
    storage.responds.clear()
    sweeper = FileSweeper(retention=DAY, longest_wait=timedelta(0))

    assert not sweeper.run_once(connection, batch_size=1).is_waiting
    MaintenanceState.objects.all().delete()
    sweeper.run_once(connection, batch_size=1)

    assert path.exists()
    assert not MaintenanceState.objects.exists()
    storage.responds.set()
    sweeper._thread.join(PATIENCE)
    assert not path.exists()


def test_a_failing_storage_is_logged_and_fails_no_run(storage, caplog):
    storage.is_down = True

    run()

    (record,) = [record for record in caplog.records if "Nobody answers" in record.getMessage()]
    assert record.levelname == "WARNING"


def test_only_the_first_shard_sweeps(settings):
    settings.PGJOBS = settings.PGJOBS | {"SHARDS": {"eu": {"NUMBER": 1}}}

    sweeping = [
        alias
        for alias, shard in get_shards().items()
        for service in list_services(shard.settings, Registry())
        if isinstance(service, FileSweeper)
    ]

    assert sweeping == ["default"]
