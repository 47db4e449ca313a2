"""With other internals of asgiref, async jobs are refused, and async tests get a warning."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from threading import current_thread

import pytest
from asgiref.sync import ThreadSensitiveContext, async_to_sync, sync_to_async
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs.adapters.asgiref import CALLER, ORM_THREADS, TASKS, AsyncToSyncCall
from django_pgjobs.celery.connections import call_blocking
from django_pgjobs.worker.pools.orm_threads import OrmThread
from django_pgjobs.worker.run.event_loops import track_async_to_sync

pytestmark = pytest.mark.quick


def test_the_installed_version_is_as_assumed_even_inside_an_event_loop(probe_again):
    async def probe():
        return ORM_THREADS.problem, CALLER.problem, TASKS.problem

    probe_again(ORM_THREADS, CALLER, TASKS)

    assert asyncio.run(probe()) == (None, None, None)


def test_there_is_no_orm_thread_if_calls_would_bypass_it(probe_again, monkeypatch):
    probe_again(ORM_THREADS)
    monkeypatch.setattr(ThreadSensitiveContext, "__aenter__", nullcontext().__aenter__)

    with pytest.raises(ImproperlyConfigured, match="internals of asgiref"):
        OrmThread()


def test_a_worker_warns_if_it_cannot_follow_async_to_sync(probe_again, monkeypatch, caplog):
    probe_again(TASKS)
    monkeypatch.delattr(AsyncToSyncCall, "main_wrap")

    track_async_to_sync()

    assert caplog.messages == [TASKS.problem]


def test_a_task_that_outlives_its_orm_thread_can_still_make_calls():
    async def call_twice():
        orm_thread = OrmThread()
        await orm_thread.open()
        context = orm_thread.build_job_context(None)
        first = await asyncio.Task(sync_to_async(current_thread)(), context=context)
        await orm_thread.close()
        return first, await asyncio.Task(sync_to_async(current_thread)(), context=context)

    first, second = asyncio.run(call_twice())

    assert first.name == "pgjobs-async-orm" != second.name


def test_an_async_test_that_loses_its_thread_is_warned(db, probe_again, monkeypatch, caplog):
    @async_to_sync
    async def send():
        return call_blocking(current_thread)

    assert send() is current_thread()
    probe_again(CALLER)
    # asgiref itself needs the attribute, so only the adapter sees a class without it.
    monkeypatch.setattr("django_pgjobs.adapters.asgiref.AsyncToSync", object)

    assert send() is not current_thread()
    assert caplog.messages == [CALLER.problem]
