"""A worker with several shards: which it serves, and when it drains or stops."""

from __future__ import annotations

import pytest
from django.db import connections

from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.worker.worker import Worker
from tests.factories import pending_job
from tests.shards.conftest import alias_for
from tests.worker.options import worker_options
from tests.worker.turns import registry_of


@pytest.fixture(autouse=True)
def _shards(settings):
    """Configure a second shard. Nothing connects to it."""
    with alias_for("eu", "dbname=eu"), alias_for("eu_direct", "dbname=eu"):
        settings.PGJOBS = {"SHARDS": {"eu": {"NUMBER": 3, "LISTEN_DATABASE": "eu_direct"}}}
        yield


@pytest.fixture
def worker():
    return Worker(worker_options(shards=["eu"], steals=True), registry_of())


@pytest.mark.parametrize(
    ("options", "aliases"),
    [
        ({}, ["default", "eu"]),
        ({"steals": True}, ["default", "eu"]),
        ({"shards": ["eu"]}, ["eu"]),
        ({"shards": ["eu"], "steals": True}, ["eu", "default"]),
    ],
)
def test_each_shard_is_served_once_with_its_own_listener(options, aliases):
    served = worker_options(**options).served

    assert [one.database for one in served] == aliases
    assert served[aliases.index("eu")].listen_database == "eu_direct"


def test_only_the_other_shards_are_stolen_from(worker):
    assert worker._round_robin._last == ["default"]


def test_the_listener_connects_through_its_own_alias(worker):
    listener = worker._database_workers[0]._listener

    assert (listener._session.alias, listener._uses_heartbeat_connection) == ("eu_direct", False)


def test_one_unreachable_shard_does_not_stop_the_worker(worker):
    worker._stop_as_isolated()

    assert not worker.is_stopping


def test_a_drain_lasts_until_it_has_ended_on_every_shard(worker):
    for database_worker in worker._database_workers:
        worker._set_draining(database_worker, is_drained=True)

    for database_worker, room in zip(worker._database_workers, (0, 1), strict=True):
        worker._set_draining(database_worker, is_drained=False)
        assert database_worker.admission.room("default") == room


@pytest.mark.parametrize("news", ["a pending job", "a claim"])
def test_until_empty_needs_two_empty_checks_in_a_row_of_every_shard(db, worker, monkeypatch, news):
    monkeypatch.setattr(Session, "connection", connections["default"])
    for pause in ("CHECK_EVERY", "_RECHECK_EMPTY_EVERY"):
        monkeypatch.setattr(f"django_pgjobs.worker.worker.{pause}", 0)
    first, second = worker._database_workers
    worker._stop_if_all_shards_empty(second)
    if news == "a claim":
        worker._submit([])
    else:
        job = pending_job()
        worker._stop_if_all_shards_empty(second)
        job.delete()

    for database_worker in (first, second) * 2:
        assert not worker.is_stopping
        worker._stop_if_all_shards_empty(database_worker)

    assert worker.is_stopping
