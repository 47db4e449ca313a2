"""The migration guide's switch from Redis, and the way back, while tasks keep arriving."""

from __future__ import annotations

import json
import signal
from collections import Counter
from datetime import timedelta
from functools import partial

import pytest
import redis
from celery import Celery
from django.db.models.functions import Now

from django_pgjobs import operations
from django_pgjobs.models import ActiveJob
from tests.fixtures import workers
from tests.outbox.conftest import broker  # noqa: F401

pytestmark = [pytest.mark.exhaustive, pytest.mark.django_db(transaction=True)]

PROJECT = "tests.celery.switch.project"
NAMED_APP = json.dumps({"CELERY_APP": f"{PROJECT}.app"})
STEPS = ("first", "second", "late", "large", "retried", "left", "right", "body")

#: Up to five processes start at once.
PATIENCE = 4 * workers.PATIENCE
wait_until = partial(workers.wait_until, patience=PATIENCE)


class Site:
    """Starts the project's processes, each with the ``broker_write_url`` of its deploy."""

    def __init__(self, processes, url):
        self.processes, self.url = processes, url
        self.file = processes.folder / "runs"
        self.file.touch()
        processes.environment |= {
            "SWITCH_REDIS": url,
            "SWITCH_FILE": str(self.file),
            "PGJOBS_TEST_SETTINGS": NAMED_APP,
        }

    def start(self, kind, name, write_url=""):
        self.processes.environment |= {"SWITCH_PROCESS": name, "SWITCH_WRITE_URL": write_url}
        read_url = "pgjobs://" if kind == "on_tables" else ""
        self.processes.environment["CELERY_BROKER_READ_URL"] = read_url
        if kind == "producer":
            return self.processes.start(name, module=PROJECT)
        # Leases must outlast a stall of a busy machine, which would count as a crash.
        durations = {"LEASE_DURATION": 60}
        if kind == "pgjobs":
            queues = ("--queues", "celery,pgjobs.celery")
            return self.processes.start(
                "pgjobs_worker", "--maintain", *queues, durations=durations
            )
        command = ("--app", PROJECT, "worker", "--without-mingle", "--without-gossip")
        return self.processes.start(
            *command, "-n", f"{name}@shop", module="celery", durations=durations
        )

    def on(self, url):
        """Set the variable CELERY_BROKER_URL for the next processes."""
        self.processes.environment["CELERY_BROKER_URL"] = url
        return self

    def celery(self, *command):
        process = self.processes.start("--app", PROJECT, *command, module="celery")
        assert process.wait(PATIENCE) == 0, process.output()

    def migrate(self):
        options = "--queues", "celery", "--ack-messages", "--timeout", "5"
        self.celery("migrate", self.url, "pgjobs://", *options)

    def probe(self, name, *command):
        self.celery(*command, "--destination", f"{name}@shop", "--timeout", str(PATIENCE))

    def lines(self):
        return [tuple(line.split()) for line in self.file.read_text().split("\n")[:-1]]

    def wait_for(self, name):
        wait_until(lambda: any(line[2] == name for line in self.lines()), f"{name} is working")

    def wait_for_backlog(self):
        """Wait for a whole round that no worker can have started."""
        before = len(self.sent())
        wait_until(lambda: len(self.sent()) > before + 1, "more tasks are sent")

    def sent(self):
        return [key for step, key, _ in self.lines() if step == "sent"]

    def runs(self):
        return Counter((step, key) for step, key, _ in self.lines() if step != "sent")

    def expected(self, producer=""):
        keys = [key for key in self.sent() if key.startswith(producer)]
        return Counter((step, key) for step in STEPS for key in keys)

    def has_run(self, producer):
        return self.runs() >= self.expected(producer)

    def ran_in(self, name):
        """Return the producers whose tasks a worker has run."""
        return {key.rpartition("-")[0] for _, key, process in self.lines() if process == name}

    def stop_when_idle(self, worker, name):
        """On Redis, Celery repeats a task that its child accepts just as the worker stops."""
        self.probe(name, "control", "cancel_consumer", "celery")
        with redis.Redis.from_url(self.url) as client:
            wait_until(
                lambda: all(b"tomorrow" in held for held in client.hvals("unacked")), "it is idle"
            )
        stop(worker)

    def is_redis_empty(self):
        with redis.Redis.from_url(self.url) as client:
            return client.pipeline().llen("celery").hlen("unacked").execute() == [0, 0]


def stop(*processes):
    for process in processes:
        process.send(signal.SIGTERM)
    assert [process.wait(PATIENCE) for process in processes] == [0] * len(processes)


@pytest.fixture
def site(broker, processes):  # noqa: F811
    yield Site(processes, broker.server.url)
    # A kill would leave the children of Celery's workers behind.
    running = [process for process in processes.started if process.popen.poll() is None]
    for process in running:
        process.send(signal.SIGTERM)
    for process in running:
        process.wait(PATIENCE)


@pytest.mark.parametrize("broker", ["redis"], indirect=True)
def test_the_guides_steps_lose_no_task_and_fail_no_probe(site):
    site.processes.environment["PGJOBS_TEST_SETTINGS"] = "{}"
    before, old = site.start("producer", "before"), site.start("celery", "old")
    site.celery("call", "note", "--args", '["tomorrow-0", "called"]', "--countdown", "86400")

    # The switch.
    new = site.on("pgjobs://").start("celery", "new")
    site.processes.environment |= {"PGJOBS_TEST_SETTINGS": NAMED_APP, "SWITCH_PROCESS": "for_jobs"}
    for_jobs = site.processes.worker("--queues", "default")
    site.processes.environment["PGJOBS_TEST_SETTINGS"] = "{}"
    site.celery("call", "note", "--args", '["called-0", "called"]')
    switched = site.start("producer", "switched")
    for name in ("old", "new", "switched"):
        site.wait_for(name)
    site.probe("new", "inspect", "ping")
    site.on("").probe("old", "inspect", "ping")
    site.stop_when_idle(old, "old")
    sent = len(site.expected("before"))
    wait_until(lambda: len(site.expected("before")) > sent + len(STEPS), "Redis has a backlog")
    stop(before, for_jobs)
    site.migrate()
    assert site.is_redis_empty()
    distant = ActiveJob.objects.get(scheduled_at__gt=Now() + timedelta(hours=23))
    operations.reschedule([distant.id], delay=timedelta(0))

    # The way back.
    again, back = site.start("celery", "again"), site.start("producer", "back")
    site.wait_for("again")
    site.probe("again", "status")
    site.on("pgjobs://").probe("new", "status")
    stop(switched)
    site.processes.wait_until_empty(PATIENCE)
    stop(new, back)
    wait_until(lambda: site.has_run("back"), "every task has run")
    stop(again)

    assert site.runs() == site.expected() + Counter(
        [("called", "called-0"), ("called", "tomorrow-0")]
    )
    assert (site.ran_in("old"), site.ran_in("again")) == ({"before"}, {"back"})
    assert site.ran_in("for_jobs") == set()


@pytest.mark.exhaustive
@pytest.mark.parametrize("broker", ["redis"], indirect=True)
def test_workers_with_another_write_url_hand_their_tasks_over(site):
    before, old = site.start("producer", "before"), site.start("celery", "old")
    site.wait_for("old")

    # The switch.
    site.stop_when_idle(old, "old")
    site.wait_for_backlog()
    switched = site.start("producer", "switched", "pgjobs://")
    draining = site.start("celery", "draining", "pgjobs://")
    ours = site.start("pgjobs", "ours", "pgjobs://")
    site.wait_for("switched")
    stop(before)
    wait_until(site.is_redis_empty, "Redis is drained")
    stop(draining)
    assert site.is_redis_empty()
    wait_until(lambda: "switched" in site.ran_in("ours"), "our worker runs new tasks")

    # The way back.
    stop(ours)
    site.wait_for_backlog()
    back, new = site.start("producer", "back"), site.start("celery", "new")
    leaving = site.start("on_tables", "leaving")
    site.wait_for("back")
    stop(switched)
    site.processes.wait_until_empty(PATIENCE)
    stop(leaving, back)

    expected = site.expected()
    wait_until(lambda: site.runs() >= expected, "every task has run")
    stop(new)
    assert site.runs() == expected
    assert site.ran_in("draining") == {"before"}
    # Chains and retries have crossed over, in both directions.
    assert site.ran_in("ours") | site.ran_in("leaving") == {"before", "switched"}
    assert site.ran_in("new") >= {"switched", "back"}
    assert site.processes.value("SELECT count(*) FROM jobs_completed WHERE status = 'dead'") == 0


@pytest.mark.parametrize("broker", ["redis"], indirect=True)
@pytest.mark.parametrize("worker", ["on_tables", "pgjobs"])
def test_migrated_tasks_keep_their_priority_and_compression(site, worker):
    with Celery(broker=site.url, set_as_current=False, fixups=[]) as app:
        app.send_task("note", ["bulk", "ran"], priority=9)
        app.send_task("note", ["urgent", "ran"], priority=1, compression="gzip")
    site.processes.environment["SWITCH_WRITE_URL"] = ""

    site.migrate()

    site.start(worker, "new", "pgjobs://")
    site.processes.wait_until_empty(PATIENCE)
    assert [key for _, key, _ in site.lines()] == ["urgent", "bulk"]
