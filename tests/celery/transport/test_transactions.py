"""Revokes, polls and refused sends in the caller's transaction."""

from __future__ import annotations

from contextlib import contextmanager, suppress

import pytest
from celery import group
from celery.backends.cache import CacheBackend
from celery.exceptions import TaskRevokedError
from django import db
from django.db import transaction

from django_pgjobs.celery.broker import waiting
from django_pgjobs.definitions.registry import registry
from django_pgjobs.models.celery import CeleryBusMessage
from django_pgjobs.store.gates.hooks import declare_hooks
from django_pgjobs.testing import run_jobs
from tests import factories
from tests.shards.conftest import addresses, shards  # noqa: F401

from . import tasks

pytestmark = pytest.mark.usefixtures("tables")


@contextmanager
def atomic(*, commits=False, using=None):
    with transaction.atomic(using):
        yield
        transaction.set_rollback(not commits, using)


@contextmanager
def manual(*, commits=False):
    transaction.set_autocommit(False)
    try:
        yield
    finally:
        (transaction.commit if commits else transaction.rollback)()
        transaction.set_autocommit(True)


@contextmanager
def savepoint(*, commits=False):
    with transaction.atomic(), atomic(commits=commits):
        yield


class TestRevoking:
    @pytest.fixture(autouse=True)
    def _celery_worker(self, tables):
        factories.JobWorkerFactory(worker_id="host:1:celery")

    @pytest.mark.parametrize("commits", [False, True])
    @pytest.mark.parametrize("block", [atomic, manual, savepoint])
    def test_either_the_task_or_its_replacement_runs(self, app, connection, block, commits):
        old = tasks.add.delay(1, 1)

        with block(commits=commits):
            old.revoke()
            app.control.revoke_by_stamped_headers({"order": 1})
            assert not connection.execute("SELECT FROM pgjobs_celery_bus").rowcount
            tasks.add.delay(2, 2)

        assert CeleryBusMessage.objects.count() == (2 if commits else 0)
        assert old.state == ("REVOKED" if commits else "PENDING")
        run_jobs()
        assert tasks.events == [("add", 2, 2) if commits else ("add", 1, 1)]

    def test_the_state_belongs_to_that_transaction_and_no_later_one(self, app):
        with atomic():
            app.control.revoke("a")
            assert app.AsyncResult("a").state == "REVOKED"
            app.AsyncResult("a").forget()
            assert app.AsyncResult("a").state == "PENDING"
        with atomic():
            app.backend.mark_as_started("a")

        assert app.AsyncResult("a").state == "STARTED"

    @pytest.mark.parametrize("commits", [False, True])
    @pytest.mark.parametrize("block", [atomic, manual])
    def test_with_another_backend_the_caller_sees_it_first(self, app, monkeypatch, block, commits):
        monkeypatch.setattr(app, "_backend_cache", CacheBackend(app, backend="memory"))
        declare_hooks(db.connection, registry.hooks(queue="default", max_attempts=1))
        result = tasks.add.delay(1, 1)

        with block(commits=commits):
            result.revoke()
            with pytest.raises(TaskRevokedError):
                result.get(timeout=1)
            (error,) = app.ResultSet([result]).get(timeout=1, propagate=False)
            assert (result.state, type(error)) == ("REVOKED", TaskRevokedError)
        run_jobs()

        assert result.state == ("REVOKED" if commits else "SUCCESS")

    def test_another_backend_has_the_state_right_after_the_commit(self, app, monkeypatch):
        monkeypatch.setattr(app, "_backend_cache", CacheBackend(app, backend="memory"))
        unsent = tasks.add.s(1, 1).freeze()

        with atomic(commits=True):
            with atomic():
                unsent.revoke()
            assert unsent.state == "PENDING"
            unsent.revoke()

        assert unsent.state == "REVOKED"

    def test_terminating_does_not_wait_for_the_commit(self, app):
        with atomic():
            app.control.revoke("a", terminate=True)

        assert CeleryBusMessage.objects.count() == 1

    @pytest.mark.slow
    @pytest.mark.usefixtures("shards")
    def test_a_transaction_on_another_shard_tells_no_worker(self, app):
        factories.JobWorkerFactory(worker_id="on-a-shard:1:celery")
        app.control.revoke("earlier")
        with atomic(using="eu"):
            app.control.revoke("a")

        assert "earlier" in CeleryBusMessage.objects.get().payload


class TestPolling:
    @pytest.fixture(autouse=True)
    def _only_reads_count(self, monkeypatch):
        monkeypatch.setattr(waiting, "_POLLING_SECONDS", 3600)

    @pytest.mark.parametrize("block", [atomic, manual])
    def test_each_uncommitted_task_gets_one_warning(self, app, caplog, block):
        one = tasks.add.si(1, 2)
        with block():
            for canvas in (one, one | one, group([one], app=app)):
                result = canvas.delay()
                assert not any(result.ready() for _ in range(11))

        assert caplog.text.count("immediate_tasks") == 3

    def test_slow_polling_needs_fewer_reads(self, caplog, monkeypatch):
        with atomic():
            result = tasks.add.delay(1, 2)
            assert not result.ready()
            assert not caplog.text
            monkeypatch.setattr(waiting, "_POLLING_SECONDS", 0)
            assert result.status == "PENDING"

        assert result.id in caplog.text

    def test_a_committed_task_gets_none(self, caplog):
        with manual(commits=True):
            earlier = tasks.add.delay(1, 2)
        with atomic():
            for result in (earlier, tasks.report.delay()):
                assert not any(result.ready() for _ in range(10))

        assert not caplog.text


@pytest.mark.parametrize("block", [atomic, manual])
@pytest.mark.parametrize("query", ["SELECT 1 / 0", "SET TRANSACTION READ ONLY"])
def test_a_transaction_that_cannot_send_names_a_remedy_that_works(block, query):
    with block():
        with suppress(db.DataError):
            db.connection.cursor().execute(query)
        # In an atomic block, the second is refused by Django and not by the server.
        for _ in range(2):
            with pytest.raises(db.Error, match=r"shop\.add.*immediate_tasks"):
                tasks.add.delay(1, 2)
        tasks.report.delay()

    assert [run.job.job_name for run in run_jobs()] == ["shop.report"]
