"""The connections that sends, results and chords use."""

from __future__ import annotations

import asyncio
import os
from contextlib import ExitStack
from threading import Barrier

import pytest
from celery import chord
from celery.exceptions import SoftTimeLimitExceeded
from django.db import connections, transaction
from django.db.backends.signals import connection_created
from django.test.utils import _TestState

from django_pgjobs.celery import connections as own
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.store.connections.poolers import read_backend
from tests.celery.transport.workers import configure, events
from tests.fixtures.workers import PATIENCE, wait_until
from tests.tiers import sample

from . import tasks, untidy

__all__ = ["events"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("pool", sample(["prefork", "threads"]))
def test_workflows_continue_whatever_a_task_leaves_behind(app, processes, events, pool):
    configure(processes, accept_content=["json"], worker_concurrency=1)
    options = ["--pool", pool, "--without-mingle", "--without-gossip"]
    processes.start("-A", untidy.__name__, "worker", *options, module="celery")

    assert app.AsyncResult(untidy.send_elsewhere.delay().get(PATIENCE)).get(PATIENCE) == 3
    untidy.roll_back.delay().get(PATIENCE)
    errback = tasks.total.si([2, 2])
    called = errback.freeze()
    untidy.leave.apply_async(("without autocommit", "fail"), link_error=errback)
    assert called.get(PATIENCE) == 4
    assert untidy.leave.delay("without autocommit", "retry").get(PATIENCE) == 1
    assert untidy.leave.delay("without autocommit", "replace").get(PATIENCE) == 3
    for state in untidy.STATES:
        header = [untidy.leave.si(state) | untidy.leave.si(state)]
        assert chord(header, tasks.total.s(), app=app).delay().get(PATIENCE) == 1, state

    processes.wait_until_empty()
    assert not CompletedJob.objects.filter(job_name="shop.keep").exists()


@pytest.mark.exhaustive
def test_a_chain_continues_in_pgjobs_worker_too(processes, events):
    configure(processes, imports=[untidy.__name__], worker_concurrency=1)
    states = ["without autocommit", "begun", "in a block"]
    results = [(untidy.leave.si(state) | tasks.add.s(2)).delay() for state in states]

    processes.worker("--queues=celery")
    processes.wait_until_empty()

    assert [result.result for result in results] == [3, 3, 3]


@pytest.fixture
def opened(tables):
    """Return the list of the connections that are opened during the test."""
    connections["default"].ensure_connection()
    opened = []

    def note(connection, **kwargs):
        opened.append(connection)

    connection_created.connect(note)
    yield opened
    connection_created.disconnect(note)


def test_a_test_run_keeps_no_connection_that_would_block_dropping_its_database(app, opened):
    with transaction.atomic():
        assert app.AsyncResult("a").state == "PENDING"

    assert [one.connection for one in opened] == [None]


def read_clean_backend():
    with own.clean_connection("default") as clean:
        return read_backend(clean)


class TestInProduction:
    @pytest.fixture(autouse=True)
    def _production(self, opened, monkeypatch):
        monkeypatch.delattr(_TestState, "saved_data")
        monkeypatch.setattr(own, "_shared_by_process", {})
        monkeypatch.setattr(own, "_LINGER", PATIENCE)
        monkeypatch.setattr(own, "_LONGEST_WAIT", PATIENCE)
        yield
        for shared in own._shared_by_process.values():
            shared._close_idle(0)

    def test_threads_share_a_few_connections_for_states(self, app, opened, background):
        together = Barrier(6)

        def store(task_id):
            together.wait(PATIENCE)
            app.backend.mark_as_started(task_id)
            return app.AsyncResult(task_id).state

        futures = [background(store, str(number)) for number in range(6)]

        assert {future.result() for future in futures} == {"STARTED"}
        assert len(opened) <= 4

    def test_async_sends_immediate_tasks_and_reads_in_a_transaction_share_one(self, opened):
        async def view():
            return [tasks.add.delay(1, 2).state for _ in range(3)]

        asyncio.run(view())
        with transaction.atomic():
            assert not tasks.report.delay().ready()

        assert (len(opened), ActiveJob.objects.count()) == (1, 4)

    def test_an_idle_connection_is_closed(self, opened, monkeypatch):
        monkeypatch.setattr(own, "_LINGER", 0.01)
        for _ in range(2):
            read_clean_backend()
            wait_until(lambda: opened[-1].connection is None, "it is closed")

    def test_a_caller_does_not_wait_forever_for_busy_connections(self, opened, monkeypatch):
        monkeypatch.setattr(own, "_LONGEST_WAIT", 0)
        with ExitStack() as stack:
            for _ in range(5):
                read_backend(stack.enter_context(own.clean_connection("default")))

        assert len(opened) == 5

    def test_a_read_succeeds_after_all_have_broken(self, app, connection):
        with ExitStack() as stack:
            for _ in range(3):
                pid = read_backend(stack.enter_context(own.clean_connection("default")))
                connection.execute("SELECT pg_terminate_backend(%s, 10000)", [pid])

        with transaction.atomic():
            assert app.AsyncResult("a").state == "PENDING"

    @pytest.mark.parametrize("is_kept", [True, False])
    def test_an_interrupted_connection_is_replaced(self, background, is_kept):
        def interrupt():
            with own.clean_connection("default") as clean:
                clean.cursor().execute("BEGIN")
                raise SoftTimeLimitExceeded

        def run():
            if is_kept:
                own.start_keeping_connections()
            before = read_clean_backend()
            with pytest.raises(SoftTimeLimitExceeded):
                interrupt()
            assert read_clean_backend() != before
            own.close_kept_connections()

        background(run).result()

    @pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
    def test_a_forked_child_leaves_its_parents_connection_alone(self):
        before = read_clean_backend()
        if (child := os.fork()) == 0:
            try:
                os._exit(read_clean_backend() == before)
            finally:
                os._exit(2)

        assert os.waitpid(child, 0)[1] == 0
        assert read_clean_backend() == before
