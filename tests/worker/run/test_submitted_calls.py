"""A call that a handler submits to a thread pool keeps the tenant and tags, and nothing else."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from uuid import UUID

import pytest
from django.utils import translation

from django_pgjobs import JobContext
from django_pgjobs.handler.context import running_job
from django_pgjobs.schema.job_meta import parse_meta
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.fixtures.workers import PATIENCE

pytestmark = pytest.mark.django_db


class OwnExecutor(ThreadPoolExecutor):
    """Stands in for a library's subclass."""


def inherited():
    """Return the tenant and the meta that a job would get if it were enqueued here."""
    row = noop.prepare().row
    return row.tenant_id, parse_meta(row.meta)


@pytest.fixture
def shared():
    with ThreadPoolExecutor(1) as executor:
        yield executor


@pytest.mark.parametrize("executor_class", [ThreadPoolExecutor, OwnExecutor])
def test_each_call_has_the_tenant_and_tags_of_its_own_job(declare, executor_class):
    seen = []

    with executor_class(1) as executor:

        @declare
        def fetch():
            seen.append(executor.submit(inherited).result())

        fetch.using(tenant=1, tags=["customer:1"]).enqueue()
        run_jobs()
        fetch.using(tenant=2).enqueue()
        run_jobs()
        seen.append(executor.submit(inherited).result())

    assert seen == [(1, {"tags": ["customer:1"]}), (2, {}), (0, {})]


def test_a_nested_call_of_an_async_handler_has_the_key_of_the_tenant(declare, shared):
    seen = []

    @declare
    async def fetch():
        seen.append(inherited())
        loop = asyncio.get_running_loop()
        seen.append(await loop.run_in_executor(None, lambda: shared.submit(inherited).result()))

    fetch.using(tenant=UUID(int=7)).enqueue()
    run_jobs()

    in_handler, in_call = seen
    assert in_call == in_handler
    assert "tenant_key" in in_call[1]


def test_a_call_is_not_the_running_job_and_no_part_of_its_workflow(declare, shared):
    seen = []

    @declare
    def fetch(context: JobContext):
        context.step("first", lambda: None)
        seen.append(shared.submit(running_job).result())
        seen.append(shared.submit(inherited).result())

    with translation.override("de"):
        fetch.using(tenant=1).enqueue()
    run_jobs()

    assert seen == [None, (1, {})]


def test_a_call_that_outlives_its_handler_inherits_nothing_afterward(declare, shared):
    has_ended = threading.Event()
    futures = []

    def serve():
        has_ended.wait(PATIENCE)
        return inherited()

    @declare
    def start():
        futures.append(shared.submit(serve))

    start.using(tenant=1, tags=["customer:1"]).enqueue()
    run_jobs()
    has_ended.set()

    assert futures[0].result() == (0, {})


def test_a_call_gets_keyword_arguments_of_any_name(declare, shared):
    seen = []

    @declare
    def fetch():
        seen.append(shared.submit(dict, job=1, call=2, fn=3).result())

    fetch.enqueue()
    run_jobs()

    assert seen == [{"job": 1, "call": 2, "fn": 3}]
