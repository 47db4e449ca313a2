"""The Celery lane, with the guide's app, real brokers and real Celery workers."""

from __future__ import annotations

import json
import os
import signal
from datetime import timedelta
from uuid import uuid4

import pytest
import redis
from celery.exceptions import Reject
from django.db import connections, transaction
from django.utils.module_loading import import_string

from django_pgjobs import JobContext, enqueue_many, get_job
from django_pgjobs.celery import consumer, send
from django_pgjobs.celery.lane import TASK
from django_pgjobs.checks import check_settings
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.handler.context import running_job
from django_pgjobs.handler.encryption import show_log
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.testing import run_jobs
from tests.acceptance.jobs import misbehave_in_celery
from tests.app.jobs import echo, echo_async, pay
from tests.docs.blocks import DOCS, blocks_of
from tests.fixtures.workers import wait_until
from tests.invariants import check_invariants
from tests.outbox.brokers import LONG_RUN
from tests.outbox.conftest import broker  # noqa: F401
from tests.shards.conftest import ABROAD, addresses, shards  # noqa: F401

pytestmark = pytest.mark.django_db(transaction=True)

with_redis = pytest.mark.parametrize("broker", ["redis"], indirect=True)
with_rabbitmq = pytest.mark.parametrize("broker", ["rabbitmq"], indirect=True)
with_each = pytest.mark.parametrize(
    "broker", ["redis", "rabbitmq"] if LONG_RUN else ["redis"], indirect=True
)


class Lane:
    """A project whose default queue is handed over."""

    def __init__(self, name, server, processes, settings):
        self.name, self.server, self.processes, self.settings = name, server, processes, settings
        self.app = import_string(f"{name}.app")
        self.consumers = []
        self.configure(
            CELERY_APP=f"{name}.app",
            CELERY_QUEUES=[name],
            DEFAULT_QUEUE=name,
            ENCRYPTION_KEYS=[new_key()],
        )

    def configure(self, **values):
        self.settings.PGJOBS = getattr(self.settings, "PGJOBS", {}) | values
        self.processes.environment["PGJOBS_TEST_SETTINGS"] = json.dumps(self.settings.PGJOBS)

    def start_celery(self):
        options = [
            "--queues",
            self.name,
            "--concurrency=1",
            "--without-mingle",
            "--without-gossip",
        ]
        process = self.processes.start("--app", self.name, "worker", *options, module="celery")
        self.consumers.append(process)
        return process

    def waiting(self):
        with self.app.connection() as connection:
            queue = self.app.amqp.queues[self.name](connection.default_channel)
            return queue.queue_declare().message_count

    def receive(self):
        with self.app.connection() as connection:
            return connection.default_channel.basic_get(self.name, no_ack=True)

    def wait_for_history(self, jobs):
        wait_until(lambda: CompletedJob.objects.count() >= jobs, f"{jobs} jobs have ended")
        assert check_invariants(self.processes.connection, quiet=True) == []


@pytest.fixture
def lane(broker, processes, settings, tmp_path, monkeypatch):  # noqa: F811
    name = f"shop_{uuid4().hex}"
    blocks = blocks_of(DOCS / "reference" / "fast-lane.md")
    (code,) = [block.code for block in blocks if "app = Celery" in block.code]
    (tmp_path / f"{name}.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("BROKER_URL", broker.server.url)
    lane = Lane(name, broker.server, processes, settings)
    yield lane
    for process in lane.consumers:
        # So that its children are killed with it.
        process.send(signal.SIGTERM)
        process.wait()
    lane.app.pool.resize(lane.app.pool.limit, reset=True)


def results(**conditions):
    return sorted(get_job(row.id).result for row in CompletedJob.objects.filter(**conditions))


@with_redis
def test_the_fast_lane_sends_at_the_commit_and_writes_no_row(lane):
    with transaction.atomic():
        send(echo.prepare(1))
        with transaction.atomic():
            send(echo.prepare(2))
            transaction.set_rollback(True)
        assert lane.waiting() == 0

    assert (lane.waiting(), ActiveJob.objects.count()) == (1, 0)


@with_redis
def test_the_broker_gets_arguments_as_they_are_stored(lane):
    job = pay.enqueue(7, iban="DE89370400440532013000")

    run_jobs()

    message = lane.receive()
    assert job.result == {"handed_over_as": message.headers["id"]}
    assert json.loads(message.payload[1]["payload"])["iban"].keys() == {"$encrypted"}
    assert "employee" not in str(message.headers)


@with_redis
def test_a_job_that_needs_a_row_stays_in_postgresql(lane, declare):
    def plain():
        return "here"

    def with_context(context: JobContext):
        return "here"

    declared = {
        "atomic": True,
        "concurrency": 1,
        "breaker": "b",
        "debounce": timedelta(microseconds=1),
    }
    for option, value in declared.items():
        send(declare(name=f"tests.{option}", **{option: value})(plain).prepare())
    send(declare(with_context).prepare())
    given = {
        "queue": "other",
        "group": "g",
        "unique_key": "k",
        "max_attempts": 1,
        "expires": timedelta(hours=1),
    }
    for option, value in given.items():
        send(echo.using(**{option: value}).prepare("here"))
    echo.using(after=echo.enqueue("here"), queue="other").enqueue("here")

    run_jobs()

    assert (results(), lane.waiting()) == (["here"] * 12, 0)


@pytest.mark.exhaustive
@with_redis
@pytest.mark.usefixtures("shards")
def test_a_job_leaves_with_the_commit_of_its_shard_and_comes_back_to_it(lane):
    with transaction.atomic(using="eu"):
        send(echo.using(tenant=ABROAD).prepare(1))
        assert lane.waiting() == 0
    echo.using(tenant=ABROAD).enqueue(2)
    run_jobs()
    assert lane.waiting() == 2
    lane.configure(CELERY_QUEUES=[])

    consumer.run.apply(kwargs=lane.receive().payload[1], throw=True)

    assert ActiveJob.objects.using("eu").count() == 1


@pytest.mark.parametrize(
    ("given", "check"),
    [
        ({"CELERY_QUEUES": ["previews"]}, "pgjobs.E001"),
        ({"CELERY_QUEUES": 7, "CELERY_APP": "shop.app"}, "pgjobs.E001"),
        ({"CELERY_APP": "nowhere.app"}, "pgjobs.E011"),
        ({"CELERY_APP": "os.path"}, "pgjobs.E011"),
    ],
)
def test_wrong_settings_are_reported_at_the_start(settings, given, check):
    settings.PGJOBS = given

    assert [problem.id for problem in check_settings()] == [check]


@with_each
@pytest.mark.exhaustive
def test_a_queue_is_handed_over_whole_and_taken_back(lane, processes):
    def produce(first):
        enqueue_many(echo.prepare(number) for number in range(first, first + 10))
        enqueue_many(echo_async.prepare(number) for number in range(first + 10, first + 20))
        for number in range(first + 20, first + 30):
            send(echo.prepare(number))

    produce(0)
    processes.worker("--maintain", durations={"LEASE_DURATION": 45})
    celery = lane.start_celery()
    lane.wait_for_history(20 + 30)
    celery.send(signal.SIGTERM)
    celery.wait()
    produce(30)
    wait_until(lambda: lane.waiting() == 30, "the broker has a backlog")

    # Our worker keeps the old settings, as in the middle of a deploy.
    lane.configure(CELERY_QUEUES=[])
    lane.start_celery()
    lane.wait_for_history(2 * (20 + 30))

    assert results(locked_by__startswith="celery@") == list(range(30))
    assert results(idempotency_key__startswith="celery-") == list(range(60))
    assert lane.waiting() == 0


@with_each
@pytest.mark.exhaustive
def test_a_job_that_fails_in_celery_is_retried_in_postgresql(lane, processes):
    for how in ("raise", "kill"):
        send(misbehave_in_celery.using(tenant=7, tags=["vip"]).prepare(how, secret=how))

    processes.worker("--maintain", durations={"LEASE_DURATION": 45})
    lane.start_celery()
    lane.wait_for_history(2)

    assert results(tenant_id=7, meta__tags=["vip"]) == ["kill", "raise"]
    failure = JobAttempt.objects.get(outcome="failed")
    assert "Not here." in failure.traceback
    assert "About to fail." in show_log(failure.job_id, failure.log)
    assert CompletedJob.objects.get(pk=failure.job_id).attempt == 2


@with_redis
@pytest.mark.exhaustive
def test_a_job_outlasts_the_loss_of_the_database_connection(lane, processes):
    processes.environment |= {"PGJOBS_TEST_DEBUG": "1", "PGAPPNAME": lane.name}
    lane.start_celery()
    send(echo.prepare(1))
    lane.wait_for_history(1)
    assert processes.value(
        "SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity "
        "WHERE application_name = %s",
        lane.name,
    )

    send(echo.prepare(2))
    lane.wait_for_history(2)

    assert results() == [1, 2]


@with_redis
@pytest.mark.slow
def test_jobs_stay_while_the_broker_is_down(lane, caplog):
    lane.server.kill()

    send(echo.prepare(1))
    echo.enqueue(2)
    run_jobs()

    lane.server.start()
    assert results() == [1, 2]
    assert caplog.text.count("Could not send a job to the broker") == 1


@with_redis
@pytest.mark.exhaustive
def test_a_frozen_broker_does_not_hang_an_app_without_transport_options(lane):
    lane.app.conf.broker_transport_options = {}
    send(echo.prepare(1))

    with lane.server.suspended():
        send(echo.prepare(2))

    assert ActiveJob.objects.get().payload == {"value": 2}


@with_redis
def test_each_delivery_of_a_message_has_the_same_uid(lane, declare):
    seen = []

    @declare
    def pay():
        seen.append(running_job().uid)

    send(pay.prepare())
    fields = lane.receive().payload[1]
    lane.configure(CELERY_QUEUES=[])
    for _ in range(2):
        lane.app.tasks[TASK].apply(kwargs=fields, throw=True)
    run_jobs()

    assert seen == [seen[0]] * 2


@with_redis
def test_a_retry_that_the_broker_refuses_requeues_the_message(lane):
    send(echo.prepare(1))
    fields, task = lane.receive().payload[1], lane.app.tasks[TASK]
    lane.configure(CELERY_QUEUES=[])
    # The consumer closes this connection.
    connections["default"].cursor().execute("SET default_transaction_read_only = on")
    delivery = {"exchange": "", "routing_key": lane.name}
    task.push_request(
        id="celery-1", kwargs=fields, kwargsrepr="", delivery_info=delivery, called_directly=False
    )

    with redis.Redis.from_url(lane.server.url) as server:
        server.config_set("min-replicas-to-write", 1)
        try:
            with pytest.raises(Reject) as raised:
                task.run(**fields)
        finally:
            server.config_set("min-replicas-to-write", 0)
            task.pop_request()

    assert raised.value.requeue


@with_rabbitmq
@pytest.mark.exhaustive
def test_a_job_is_not_lost_after_its_queue_was_deleted(lane):
    send(echo.prepare(1))
    with lane.app.connection() as connection:
        connection.default_channel.queue_delete(lane.name)

    send(echo.prepare(2))

    assert (lane.waiting(), ActiveJob.objects.count()) == (1, 0)


@with_rabbitmq
@pytest.mark.exhaustive
def test_jobs_stay_during_a_memory_alarm(lane):
    lane.app.conf.broker_transport_options = {"socket_timeout": 1}

    with lane.server.out_of_memory():
        send(echo.prepare(1))
        send(echo.prepare(2))

    assert ActiveJob.objects.count() == 2


@pytest.mark.parametrize(("order", "jobs"), [(1, 1), (2, 2)])
def test_send_finds_a_unique_job_under_its_former_name(declare, order, jobs):
    @declare(name="new", former_names=["old"], unique_by="order")
    def ship(order):
        pass

    ship.enqueue(order=1)
    ActiveJob.objects.update(job_name="old")

    send(ship.prepare(order=order))

    assert ActiveJob.objects.count() == jobs
