"""Jobs share Redis connections, and nothing else. The tour's comparison covers each pool."""

from __future__ import annotations

import tempfile
from itertools import count
from threading import Barrier, Event

import pytest
from django.core.cache import cache
from django.core.cache.backends.redis import RedisCache
from django.test import override_settings

pytest.importorskip("redis")

from django_pgjobs import get_job
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.run.connections import redis_pools
from tests.fixtures.workers import PATIENCE
from tests.tour.comparison import redis_server
from tests.worker.in_process import wait_for_all, worker

__all__ = ["worker"]

# Only the garbage collector closes the sockets of Django's backend.
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


class OwnCache(RedisCache):
    pass


@pytest.fixture(scope="module")
def location():
    with tempfile.TemporaryDirectory() as folder, redis_server(folder):
        yield f"unix://{folder}/redis.sock"


@pytest.fixture(autouse=True)
def backend(settings, location):
    options = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": location}
    settings.CACHES = {"default": options}
    return options


@pytest.fixture
def identify(declare):
    """Return a job whose result is the id of its connection."""

    @declare
    def identify():
        return client().client_id()

    return identify


def client():
    return cache._cache.get_client()


def test_the_next_job_reconnects_if_the_server_has_closed_the_connection(db, declare, identify):
    @declare
    def hang_up():
        client().client_kill_filter(_id=client().client_id(), skipme=False)

    first = identify.enqueue()
    hang_up.enqueue()
    last = identify.enqueue()

    run_jobs()

    assert get_job(first.id).result < get_job(last.id).result


@pytest.mark.slow
def test_a_connection_is_shared_until_a_job_times_out(db, declare, identify):
    @declare(timeout=0.1, max_attempts=1)
    def hang():
        while True:
            Event().wait(0.01)

    handles = [identify.enqueue(), identify.enqueue()]
    hang.enqueue()
    handles.append(identify.enqueue())

    run_jobs(raise_errors=False)

    first, second, last = (get_job(handle.id).result for handle in handles)
    assert first == second != last


@pytest.mark.parametrize(("pause", "connections"), [(20, 1), (40, 2), (70, 3)])
def test_a_connection_is_replaced_after_a_minute(db, monkeypatch, identify, pause, connections):
    monkeypatch.setattr(redis_pools, "monotonic", count(step=pause).__next__)
    handles = [identify.enqueue() for _ in range(3)]

    run_jobs()

    assert len({get_job(handle.id).result for handle in handles}) == connections


def test_a_replaced_connection_is_closed(db, monkeypatch, declare):
    monkeypatch.setattr(redis_pools, "monotonic", count(step=70).__next__)
    kept_from_the_collector = []

    @declare
    def list_connections():
        kept_from_the_collector.append(client())
        return [client().client_id(), [int(other["id"]) for other in client().client_list()]]

    handles = [list_connections.enqueue() for _ in range(2)]

    run_jobs()

    (first, _), (_, connected_later) = (get_job(handle.id).result for handle in handles)
    assert first not in connected_later


def test_a_subclass_shares_nothing(db, settings, backend, identify):
    settings.CACHES = {"default": backend | {"BACKEND": f"{__name__}.OwnCache"}}
    handles = [identify.enqueue(), identify.enqueue()]

    run_jobs()

    assert len({get_job(handle.id).result for handle in handles}) == 2


def test_a_job_follows_changed_settings(db, declare, backend, location):
    @declare
    def read_databases():
        first = client().client_info()["db"]
        with override_settings(CACHES={"default": backend | {"LOCATION": f"{location}?db=1"}}):
            return [first, client().client_info()["db"]]

    handles = [read_databases.enqueue(), read_databases.enqueue()]

    run_jobs()

    assert [get_job(handle.id).result for handle in handles] == [[0, 1], [0, 1]]


@pytest.mark.slow
def test_threads_do_not_compete_for_max_connections(worker, settings, declare, backend):
    settings.CACHES = {"default": backend | {"OPTIONS": {"max_connections": 1}}}
    all_connected = Barrier(3)

    @declare(max_attempts=1)
    def hold_connection():
        with client().client():
            all_connected.wait(PATIENCE)

    handles = [hold_connection.enqueue() for _ in range(all_connected.parties)]

    with worker():
        wait_for_all()

    assert {get_job(handle.id).status for handle in handles} == {"completed"}
