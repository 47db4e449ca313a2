"""The result backend, called as Celery's tracer calls it."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from datetime import timedelta
from threading import Barrier

import psycopg
import pytest
from asgiref.sync import sync_to_async
from celery import Celery, group
from celery.app.task import Context
from celery.exceptions import ChordError, TaskRevokedError
from celery.exceptions import TimeoutError as CeleryTimeoutError
from django.db import DatabaseError, connections, transaction

from django_pgjobs.celery.connections import kept_connection, start_keeping_connections
from django_pgjobs.maintenance.celery_results import ResultPruner
from django_pgjobs.models import ActiveJob
from django_pgjobs.models.celery import CeleryChord, CeleryChordPart, CeleryResult
from django_pgjobs.shards import on_shard
from tests.shards.conftest import addresses, shards  # noqa: F401

committing = pytest.mark.usefixtures("tables")


@pytest.fixture
def app():
    with Celery(set_as_current=False, fixups=[]) as app:
        app.conf.broker_transport = "django_pgjobs.celery:Transport"
        app.conf.result_backend = "django_pgjobs.celery:ResultBackend"
        yield app


@pytest.fixture
def backend(app):
    return app.backend


def member(app, position, **options):
    """Return the request of a member of the chord "header", whose body has the id "body"."""
    body = app.signature("results.body", task_id="body", **options)
    return Context(id=f"m{position}", group="header", group_index=position, chord=body)


def finish(app, position, value, **options):
    app.backend.mark_as_done(f"m{position}", value, member(app, position, **options))


def bodies():
    """Return the argument of each body that was enqueued."""
    jobs = ActiveJob.objects.filter(job_name="results.body")
    return [json.loads(job.payload["body"])[0][0] for job in jobs]


def in_thread(function, *arguments):
    try:
        return function(*arguments)
    finally:
        connections.close_all()


@committing
class TestResults:
    @pytest.mark.parametrize("serializer", ["json", "pickle"])
    def test_a_result_is_stored_until_it_is_forgotten(self, app, serializer):
        app.conf.update(result_serializer=serializer, result_accept_content=[serializer])
        app.backend.mark_as_done("a", {"text": "nul \0"})
        assert app.AsyncResult("a").get(timeout=0) == {"text": "nul \0"}

        app.AsyncResult("a").forget()
        assert app.AsyncResult("a").state == "PENDING"

    def test_a_second_run_does_not_overwrite_a_success(self, app, backend):
        backend.mark_as_failure("a", ValueError())
        backend.mark_as_done("a", 1)
        backend.mark_as_started("a")

        assert app.AsyncResult("a").get(timeout=0) == 1

    @pytest.mark.parametrize("task_id", ["nul\0", "\ud800", "x" * 10_000], ids=range(3))
    def test_any_unknown_id_is_pending(self, app, task_id):
        assert app.AsyncResult(task_id).state == "PENDING"

    def test_a_state_is_visible_during_a_transaction_and_after_its_rollback(
        self, app, backend, background
    ):
        with transaction.atomic():
            backend.store_result("a", {"done": 3}, "PROGRESS")
            seen = background(in_thread, lambda: app.AsyncResult("a").info).result()
            transaction.set_rollback(True)

        assert seen == app.AsyncResult("a").info == {"done": 3}

    def test_a_coroutine_can_store_and_wait(self, app, backend):
        async def use():
            try:
                backend.mark_as_done("a", 1)
                return app.AsyncResult("a").get(timeout=0)
            finally:
                await sync_to_async(connections.close_all)()

        assert asyncio.run(use()) == 1

    def test_a_lost_connection_is_replaced(self, app, backend, connection):
        backend.set_chord_size("header", 2)
        finish(app, 0, "a")
        pid = connections["default"].connection.info.backend_pid
        connection.execute("SELECT pg_terminate_backend(%s, 10000)", [pid])
        finish(app, 1, "b")

        assert bodies() == [["a", "b"]]


@committing
class TestWaiting:
    def test_get_reports_each_state_and_returns_the_result(self, app, backend):
        seen = []

        def on_message(meta):
            seen.append(meta["status"])
            backend.mark_as_done("a", 1)

        backend.store_result("a", None, "PROGRESS")

        assert app.AsyncResult("a").get(timeout=60, on_message=on_message) == 1
        assert seen == ["PROGRESS", "SUCCESS"]

    def test_get_times_out(self, app):
        with pytest.raises(CeleryTimeoutError):
            app.AsyncResult("a").get(timeout=0.02)

    @pytest.mark.parametrize(
        ("how", "error"), [("fails", KeyError), ("is revoked", TaskRevokedError)]
    )
    def test_a_group_ends_when_an_earlier_step_of_its_chain_does(self, app, backend, how, error):
        last = group([app.signature("one"), app.signature("two")], app=app)
        result = last.freeze()
        request = Context(id="a", chain=json.loads(json.dumps([last])))

        if how == "fails":
            backend.mark_as_failure("a", KeyError(), request=request)
        else:
            backend.mark_as_revoked("a", request=request)

        with pytest.raises(error):
            result.get(timeout=0)


@committing
class TestChords:
    def test_members_that_return_twice_count_once(self, app, backend):
        backend.set_chord_size("header", 3)
        for position in (2, 2, 0, 0):
            finish(app, position, position)
        assert bodies() == []

        finish(app, 1, 1)
        assert not CeleryChord.objects.exists()
        assert not CeleryChordPart.objects.exists()

        for position in range(3):
            finish(app, position, position)
        assert bodies() == [[0, 1, 2]]

    def test_a_member_that_succeeded_once_counts_as_a_success(self, app, backend):
        backend.set_chord_size("header", 2)
        backend.mark_as_failure("m0", KeyError(), request=member(app, 0))
        finish(app, 0, "a")
        backend.mark_as_failure("m0", KeyError(), request=member(app, 0))
        finish(app, 1, "b")

        assert bodies() == [["a", "b"]]

    @pytest.mark.parametrize("level", [None, psycopg.IsolationLevel.REPEATABLE_READ])
    def test_members_that_return_together_send_one_body(self, app, backend, background, level):
        together = Barrier(6)

        def run(position):
            app.backend.retry_policy = {"max_retries": 0}
            connections["default"].ensure_connection()
            connections["default"].connection.isolation_level = level
            together.wait(60)
            app.backend.on_chord_part_return(member(app, position % 4), "SUCCESS", position % 4)

        backend.set_chord_size("header", 4)
        for future in [background(in_thread, run, position) for position in range(6)]:
            future.result()

        assert bodies() == [[0, 1, 2, 3]]

    def test_the_body_is_enqueued_in_the_transaction_that_counts_the_last_member(
        self, app, backend, connection
    ):
        backend.set_chord_size("header", 1)
        backend.retry_policy = {"max_retries": 0}
        connections["default"].cursor().execute("SET lock_timeout = 50")
        # Blocks the last statement, which deletes the chord.
        backend.add_to_chord("header", app.AsyncResult("m1"))
        finish(app, 0, "a")
        with connection.transaction():
            connection.execute("SELECT FROM pgjobs_celery_chord_parts FOR UPDATE")
            with pytest.raises(DatabaseError):
                finish(app, 1, "b")
        connections["default"].close()
        assert bodies() == []

        finish(app, 1, "b")
        assert bodies() == [["a", "b"]]

    def test_a_member_that_was_added_in_a_rolled_back_transaction_is_not_awaited(
        self, app, backend
    ):
        backend.set_chord_size("header", 1)
        with transaction.atomic():
            backend.add_to_chord("header", app.AsyncResult("m1"))
            transaction.set_rollback(True)
        finish(app, 0, "a")

        assert bodies() == [["a"]]

    def test_nested_groups_keep_their_shape_without_stored_results(self, app, backend):
        first, *others = (app.AsyncResult(f"m{position}") for position in range(3))
        backend.apply_chord(("header", [first, app.GroupResult("inner", others)]), None)
        backend.set_chord_size("header", 3)
        for position in range(3):
            backend.on_chord_part_return(member(app, position), "SUCCESS", position)

        assert bodies() == [[0, [1, 2]]]

    @pytest.mark.parametrize("cause", ["member", "body"])
    def test_the_body_fails_if_a_member_does_or_it_cannot_be_sent(self, app, backend, cause):
        backend.set_chord_size("header", 1)
        if cause == "member":
            backend.mark_as_failure("m0", KeyError(), request=member(app, 0))
        else:
            finish(app, 0, "a", serializer="unknown")

        assert isinstance(app.AsyncResult("body").result, ChordError)
        assert bodies() == []
        assert CeleryChord.objects.exists() is (cause == "member")

    def test_the_body_is_sent_with_djangos_own_connection(self, app, backend, background):
        seen = []

        def route(*args, **kwargs):
            seen.append(getattr(connections["default"], "tenant", None))

        def run():
            start_keeping_connections()
            connections["default"].tenant = "acme"
            with closing(kept_connection("default")):
                finish(app, 0, "a")
                assert connections["default"].connection is None
                finish(app, 1, "b")

        app.conf.task_routes = [route]
        backend.set_chord_size("header", 2)
        background(in_thread, run).result()

        assert (seen, bodies()) == (["acme"], [["a", "b"]])

    def test_a_member_may_recover_while_the_errbacks_run(self, app, backend):
        @app.task(shared=False)
        def errback(request, error, traceback):
            finish(app, 0, "a")

        backend.set_chord_size("header", 2)
        backend.mark_as_failure("m0", KeyError(), request=member(app, 0))
        finish(app, 1, "b", link_error=[errback.s()])

        assert bodies() == [["a", "b"]]


@committing
class TestExpiry:
    def test_expired_results_and_chords_are_hidden_and_then_deleted(self, app, connection):
        app.conf.result_expires = timedelta(hours=1)
        finish(app, 0, "a")
        age = "UPDATE pgjobs_celery_{} SET expires_at = expires_at - %s"

        def advance(**duration):
            for table in ("results", "chords"):
                connection.execute(age.format(table), [timedelta(**duration)])
            state = app.AsyncResult("m0").state
            ResultPruner().run_once(connection, batch_size=10)
            return state, [one.objects.count() for one in (CeleryResult, CeleryChordPart)]

        assert advance(minutes=50) == ("SUCCESS", [1, 1])
        assert advance(minutes=10) == ("PENDING", [0, 1])
        assert advance(days=7) == ("PENDING", [0, 0])
        assert not CeleryChord.objects.exists()

    @pytest.mark.parametrize("expires", [None, 0])
    def test_results_can_be_kept_forever(self, app, expires):
        app.conf.result_expires = expires
        finish(app, 0, "a")

        assert CeleryResult.objects.get().expires_at is None
        assert CeleryChord.objects.get().expires_at is None


def test_a_test_case_rolls_its_results_back(db, app, backend):
    with transaction.atomic():
        backend.mark_as_done("a", 1)
        assert app.AsyncResult("a").get(timeout=0) == 1
        transaction.set_rollback(True)

    assert not CeleryResult.objects.exists()


@pytest.mark.slow
@pytest.mark.usefixtures("shards")
def test_results_are_on_the_first_shard_and_the_body_on_its_own(app, backend):
    backend.set_chord_size("header", 1)
    with on_shard("eu"):
        finish(app, 0, "a", queue="events")
        assert bodies() == [["a"]]
        assert not CeleryResult.objects.exists()

    assert app.AsyncResult("m0").get(timeout=0) == "a"
    assert not CeleryChord.objects.exists()
