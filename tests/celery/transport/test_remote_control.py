"""Remote control, events and Broadcast queues, with Celery's own workers."""

from __future__ import annotations

import json
from contextlib import contextmanager, suppress

import pytest
from django.db import transaction
from kombu.common import Broadcast

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import JobAttempt
from django_pgjobs.models.celery import CeleryBusMessage
from tests import factories
from tests.fixtures.workers import PATIENCE, wait_until

from . import tasks

pytestmark = [pytest.mark.exhaustive, pytest.mark.usefixtures("quiet_bus")]


@pytest.fixture
def noted(processes, tmp_path):
    """Point the processes at the project. Return a function that reads what its tasks noted."""
    file = tmp_path / "events"
    file.touch()
    processes.environment |= {
        "DJANGO_SETTINGS_MODULE": f"{__package__}.settings",
        "CELERY_TEST_EVENTS": str(file),
        "C_FORCE_ROOT": "1",
        # Celery's worker is not held to our rule against warnings.
        "PYTHONWARNINGS": "default",
    }
    return lambda: sorted(json.loads(line)[1] for line in file.read_text().split("\n")[:-1])


@pytest.fixture
def start(app, processes, noted):
    def start(name, pool, **settings):
        command = ["-A", f"{__package__}.remote", "worker", "-n", name, "-P", pool, "-c", "1"]
        worker = processes.start(*command, module="celery", durations=settings)
        wait_until(lambda: app.control.ping([name]), f"{name} answers")
        return worker

    return start


@contextmanager
def monitoring(app):
    """Yield a function that waits for an event with some fields."""
    seen = []
    with app.connection() as broker:
        receiver = app.events.Receiver(broker, handlers={"*": seen.append})
        with receiver.consumer_context() as (connection, *_):

            def find(fields):
                with suppress(TimeoutError):
                    connection.drain_events(timeout=0.1)
                return next((one for one in seen if fields.items() <= one.items()), None)

            yield lambda **fields: wait_until(lambda: find(fields), f"an event has {fields}")


def ask(app, command, limit=1, **arguments):
    replies = app.control.broadcast(command, arguments, reply=True, limit=limit, timeout=PATIENCE)
    return {node: reply for one in replies for node, reply in one.items()}


@pytest.mark.exhaustive
def test_a_worker_obeys_commands_and_sends_events(app, start, noted, settings):
    keys = [new_key()]
    settings.PGJOBS = {**settings.PGJOBS, "ENCRYPTION_KEYS": keys}
    worker = start("a@shop", "prefork", ENCRYPTION_KEYS=keys)
    assert ask(app, "echo", text="é" * 100_000) == {"a@shop": "é" * 100_000}

    tasks.add.delay(1, 2).get(PATIENCE)
    assert not CeleryBusMessage.objects.filter(routing_key__startswith="task").exists()

    with monitoring(app) as event:
        ask(app, "enable_events")
        result = app.send_task("shop.linger", ["top secret"])
        assert "top secret" in event(type="task-received", uuid=result.id)["args"]
        event(type="task-started", uuid=result.id)
        assert ask(app, "active")["a@shop"][0]["args"] == ["top secret"]
        assert not CeleryBusMessage.objects.exclude(payload__contains="$encrypted").exists()

        wait_until(lambda: "lingering" in noted(), "the task runs")
        result.revoke(terminate=True, signal="SIGUSR1")
        wait_until(lambda: "cleaned up" in noted(), "the task gets the signal")
        attempt = wait_until(JobAttempt.objects.filter(job_name="shop.linger").first, "it ends")
        assert attempt.outcome == "cancelled"

        app.control.shutdown()
        event(type="worker-offline")
    assert worker.wait() == 0


def test_two_workers_mingle_gossip_and_both_run_a_broadcast(app, start, noted):
    start("a@shop", "solo")
    ask(app, "revoke", task_id="order-1")
    start("b@shop", "threads")

    assert ask(app, "revoked", 2) == {"a@shop": ["order-1"], "b@shop": ["order-1"]}
    wait_until(
        lambda: ask(app, "neighbors", 2) == {"a@shop": ["b@shop"], "b@shop": ["a@shop"]},
        "each has seen the other",
    )

    waiting = tasks.add.apply_async((1, 2), countdown=600)
    listed = [one for reply in ask(app, "scheduled", 2).values() for one in reply]
    assert [one["request"]["id"] for one in listed] == [waiting.id]

    queue = Broadcast("everyone")
    for word in ("unsent", "hello"):
        with transaction.atomic():
            app.send_task("shop.greet", [word], queue=queue, declare=[queue.exchange])
            transaction.set_rollback(word == "unsent")
    wait_until(lambda: {"hello a@shop", "hello b@shop"} <= set(noted()), "both run the task")
    assert "unsent a@shop" not in noted()

    factories.JobWorkerFactory(hostname="jobs")
    assert sorted(ask(app, "ping", 3)) == ["a@shop", "b@shop", "celery@jobs"]


def test_commands_and_events_pass_a_pooler(app, start, processes, pooler):
    with pooler(3) as running, monitoring(app) as event:
        processes.database_url = running.url(processes.connection.info.dbname)
        worker = start("a@shop", "gevent")
        ask(app, "enable_events")

        result = tasks.add.delay(1, 2)

        assert event(type="task-succeeded", uuid=result.id)["result"] == "3"
        assert worker.output().count("transaction mode") == 1
        worker.kill()


def test_listening_for_commands_does_not_block_the_eventlet_pool(app, start):
    worker = start("a@shop", "eventlet")

    assert list(ask(app, "ping")) == ["a@shop"]
    worker.kill()
