"""Under row-level security, a stream has the tenant of the transaction that created it."""

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection, transaction
from django.db.backends.signals import connection_created

from django_pgjobs import views
from django_pgjobs.producer.handles import following
from django_pgjobs.store.connections.roles import read_tenant_setting, set_tenant_setting
from django_pgjobs.testing import run_jobs
from tests.fixtures.workers import wait_until
from tests.output.jobs import says
from tests.security.roles import OUTPUT, create_role


@contextmanager
def tenant_transaction(tenant):
    with transaction.atomic():
        set_tenant_setting(connection, str(tenant))
        yield


@pytest.fixture
def finished(tables):
    job = says.using(tenant=7).enqueue(words=["secret"])
    run_jobs()
    return job


@pytest.fixture(autouse=True)
def connects(finished, monkeypatch):
    """Give each connection the producer's role. Return the names of the threads that connect."""
    monkeypatch.setattr(following, "_YIELD_AT_LEAST_EVERY", 0)
    threads = []
    with transaction.atomic(), connection.cursor() as cursor:
        name = create_role(cursor, "producer")
        cursor.execute(OUTPUT.replace("shop_web", name))

    def set_role(connection, **kwargs):
        threads.append(threading.current_thread().name)
        connection.connection.execute(f"SET ROLE {name}")

    connection.close()
    connection_created.connect(set_role)
    yield threads
    connection_created.disconnect(set_role)
    connection.close()
    wait_until(lambda: "pgjobs-output" not in str(threading.enumerate()), "the poller ends")
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT relname FROM pg_class WHERE relrowsecurity "
            "AND relnamespace = 'public'::regnamespace"
        )
        for (table,) in cursor.fetchall():
            cursor.execute(f"ALTER TABLE {table} DISABLE ROW LEVEL SECURITY")
        cursor.execute(f"DROP OWNED BY {name}; DROP ROLE {name}")


def test_a_stream_shows_a_job_only_if_its_view_could_see_it(finished, rf, async_rf):
    async def read(response):
        return [one async for one in response]

    for request in (rf.get("/"), rf.get("/", **{"wsgi.multithread": True}), async_rf.get("/")):
        for tenant, expected in ((7, b"secret"), ("", b"event: gone"), (8, b"event: gone")):
            with tenant_transaction(tenant):
                response = views.output_stream(request, finished)
            (event,) = async_to_sync(read)(response) if response.is_async else response
            assert expected in event


def test_an_async_view_passes_the_tenant_through_sync_to_async(finished, rf):
    async def view(request):
        return await sync_to_async(views.output_stream)(request, finished)

    with tenant_transaction(7):
        response = async_to_sync(view)(rf.get("/"))

    assert b"secret" in response.getvalue()


def test_followers_of_different_tenants_share_the_poller(connects):
    followers = []
    for tenant in (7, 8):
        with tenant_transaction(tenant):
            followers.append(says.using(tenant=tenant).enqueue(words=[]).afollow_output())

    async def read_twice():
        await asyncio.gather(*map(anext, followers))
        connects.clear()
        return await asyncio.gather(*map(anext, followers))

    assert [one.status for one in async_to_sync(read_twice)()] == ["pending"] * 2
    assert set(connects) == {"pgjobs-output"}


def test_a_follower_keeps_its_tenant_to_itself(finished):
    with tenant_transaction(7):
        live = says.using(tenant=7).enqueue(words=[]).follow_output()
        ended = finished.follow_output()

    for _ in range(2):
        assert next(live).status == "pending"
        assert read_tenant_setting(connection) == ""
    with tenant_transaction(8):
        next(ended)
        assert read_tenant_setting(connection) == "8"
