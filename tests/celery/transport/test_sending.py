"""What becomes of a message, and of the transaction in which it is sent."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from datetime import UTC, datetime
from fractions import Fraction

import pytest
from asgiref.sync import async_to_sync
from celery import group
from celery.exceptions import TimeoutError as CeleryTimeoutError
from django.core.exceptions import ImproperlyConfigured
from django.db import ProgrammingError, connections, transaction
from django.db.transaction import TransactionManagementError
from django.test.utils import _TestState
from django.utils import translation
from kombu import Connection, Consumer, Queue
from kombu.common import Broadcast

from django_pgjobs import job
from django_pgjobs.celery.broker.options import TransportOptions
from django_pgjobs.celery.loading import add_scheme
from django_pgjobs.celery.messages import find_task_id, read_call
from django_pgjobs.exceptions import EnqueueError, InvalidOption, PayloadTooLarge
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import eager_jobs, run_jobs
from tests.fixtures.workers import PATIENCE, ROOT

from . import tasks

pytestmark = pytest.mark.quick


def names():
    return list(ActiveJob.objects.order_by("id").values_list("job_name", flat=True))


@pytest.mark.django_db
class TestMessages:
    def test_the_options_become_those_of_the_job(self):
        eta = datetime(2099, 1, 1, tzinfo=UTC)

        result = tasks.add.apply_async((1, 2), eta=eta, queue="build:large", priority=3)

        row = ActiveJob.objects.get()
        assert (row.queue_name, row.scheduled_at, row.priority) == ("build:large", eta, -3)
        assert find_task_id(row.meta) == result.id

    def test_a_topic_exchange_finds_its_queue(self):
        tasks.add.apply_async((1, 2), exchange="news", routing_key="feed.import")

        assert ActiveJob.objects.get().queue_name == "feeds"

    def test_a_message_that_no_queue_would_get_is_refused(self):
        with pytest.raises(EnqueueError, match="weather"):
            tasks.add.apply_async((1, 2), exchange="news", routing_key="weather")

    def test_a_broadcast_that_is_not_in_task_queues_is_refused(self):
        with pytest.raises(EnqueueError, match="everyone"):
            tasks.add.apply_async((1, 2), queue=Broadcast("everyone"))

    def test_other_messages_are_refused(self, app):
        with app.producer_or_acquire() as producer, pytest.raises(EnqueueError):
            producer.publish({"task": "shop.add"}, routing_key="celery")

        assert names() == []

    def test_a_refused_task_leaves_the_transaction_usable(self, settings):
        settings.PGJOBS = {**settings.PGJOBS, "MAX_STORED_PAYLOAD_BYTES": 100_000}

        with pytest.raises(PayloadTooLarge):
            tasks.keep.delay("x" * 100_000)
        with pytest.raises(InvalidOption):
            tasks.keep.apply_async(queue="no spaces")

        assert names() == []

    def test_a_task_belongs_to_the_tenant_of_the_job_that_sends_it(self):
        @job(name="sender")
        def sender():
            tasks.add.delay(1, 2)

        sender.using(tenant=7).enqueue()

        assert [run.job.tenant_id for run in run_jobs()] == [7, 7]

    @pytest.mark.parametrize(("more", "language"), [({}, None), ({"KEEP_LANGUAGE": True}, "de")])
    def test_the_defaults_for_jobs_leave_a_task_alone(self, settings, more, language):
        settings.PGJOBS = {**getattr(settings, "PGJOBS", {}), **more}
        with translation.override("de"):
            tasks.add.delay(1, "two")

        (run,) = run_jobs(raise_errors=False)

        assert (run.job.status, run.job.meta.get("language")) == ("dead", language)

    def test_celery_worker_is_refused(self, app):
        with app.connection() as broker, pytest.raises(ImproperlyConfigured, match="celery"):
            Consumer(broker, [Queue("celery")]).consume()

    def test_the_transport_has_a_url(self, app):
        # Startup does this for a site that names its app, but the tests name it afterward.
        add_scheme()
        with Connection("pgjobs://") as broker:
            tasks.add.apply_async((1, 2), connection=broker)

        assert names() == ["shop.add"]

    def test_a_call_can_be_read_without_unpickling(self):
        tasks.keep.delay(1, name="a")
        tasks.keep.apply_async([Fraction(1, 2)], serializer="pickle")

        plain, pickled = (read_call(one.payload) for one in ActiveJob.objects.order_by("id"))

        assert (plain.args, plain.kwargs) == ([1], {"name": "a"})
        assert (pickled.args, pickled.args_repr) == (None, "[1/2]")

    @pytest.mark.parametrize("envelope", [None, "", "[]", '{"headers": 1, "is_text": true}'])
    def test_other_arguments_are_no_call(self, envelope):
        assert read_call({"envelope": envelope, "body": "[]"}) is None


class TestOptions:
    @pytest.mark.parametrize(
        ("order", "priority"), [("highest_first", 3), ("lowest_first", -3), (None, 3)]
    )
    def test_priorities_follow_the_old_broker(self, order, priority):
        assert TransportOptions.parse({"priorities": order}).job_priority(3) == priority

    @pytest.mark.parametrize(
        "options", [{"priorities": "redis"}, {"immediate_tasks": "a"}, {"immediate_tasks": [1]}]
    )
    def test_invalid_options_are_refused(self, options):
        with pytest.raises(ImproperlyConfigured):
            TransportOptions.parse(options)


@pytest.mark.usefixtures("tables")
class TestTransactions:
    def test_a_rollback_discards_tasks_except_for_immediate_ones(self):
        with transaction.atomic():
            tasks.add.delay(1, 2)
            tasks.report.delay()
            transaction.set_rollback(True)

        assert names() == ["shop.report"]

    def test_waiting_for_a_task_of_the_open_transaction_raises(self, app):
        with transaction.atomic():
            results = [
                tasks.add.delay(1, 2),
                (tasks.add.s(1, 2) | tasks.add.s(3)).delay(),
                group([tasks.add.s(1, 2)], app=app).delay(),
            ]
            for result in results:
                with pytest.raises(TransactionManagementError):
                    result.get(timeout=PATIENCE)

        with transaction.atomic(), pytest.raises(CeleryTimeoutError):
            results[0].get(timeout=0.01)

    def test_a_coroutine_can_send_and_revoke_tasks(self, monkeypatch):
        # As in production.
        monkeypatch.delattr(_TestState, "saved_data")

        async def view():
            tasks.add.delay(1, 2)
            tasks.total.delay([]).revoke()

        asyncio.run(view())

        assert "shop.add" in names()
        assert "shop.total" not in names()

    def test_a_mail_outbox_does_not_make_a_process_a_test(self, monkeypatch):
        monkeypatch.delattr(_TestState, "saved_data")

        async def view():
            tasks.add.delay(1, 2)

        with transaction.atomic():
            async_to_sync(view)()
            transaction.set_rollback(True)

        assert names() == ["shop.add"]

    def test_a_task_that_is_sent_before_our_migrations_gets_advice(self):
        with transaction.atomic(), connections["default"].cursor() as cursor:
            cursor.execute("ALTER TABLE jobs_active RENAME TO missing")
            with pytest.raises(ProgrammingError) as caught:
                tasks.add.delay(1, 2)
            transaction.set_rollback(True)

        assert "migrate django_pgjobs" in caught.value.__notes__[0]


@pytest.mark.django_db
class TestInsideTestCase:
    def test_an_immediate_task_stays_in_the_test(self):
        with transaction.atomic():
            tasks.report.delay()
            transaction.set_rollback(True)

        assert names() == []

    def test_so_does_a_task_of_an_async_view(self):
        async def view():
            tasks.add.delay(1, 2)

        with transaction.atomic():
            async_to_sync(view)()
            assert names() == ["shop.add"]
            transaction.set_rollback(True)

        assert names() == []

    def test_waiting_without_run_jobs_raises(self):
        with pytest.raises(TransactionManagementError):
            tasks.add.delay(1, 2).get(timeout=PATIENCE)

    def test_sending_adds_no_commit_callback(self, django_capture_on_commit_callbacks):
        with django_capture_on_commit_callbacks() as callbacks, transaction.atomic():
            tasks.add.delay(1, 2)

        assert callbacks == []

    def test_eager_jobs_runs_tasks_too(self):
        with eager_jobs():
            assert (tasks.add.s(1, 2) | tasks.add.s(3)).delay().get() == 6


@pytest.mark.slow
def test_a_project_without_celery_imports_none_of_it():
    program = """
import sys, django
sys.modules["celery"] = sys.modules["kombu"] = None
django.setup()
from django.core.checks import run_checks
from django_pgjobs.celery import *
from django_pgjobs.definitions.registry import registry
assert registry.load("unknown") is None and not registry.failed_imports and not run_checks()
"""
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True, timeout=PATIENCE)
