"""The migration guide's switch from Redis, and the way back, while tasks keep arriving."""

from __future__ import annotations

import json
import signal
from collections import Counter
from functools import partial

import pytest
import redis

from tests import fix_workers
from tests.outbox.conftest import broker  # noqa: F401

pytestmark = [pytest.mark.thorough, pytest.mark.django_db(transaction=True)]

PROJECT = "tests.celery.switch.project"
STEPS = ("first", "second", "late", "large", "retried", "left", "right", "body")

#: Up to five processes start at once.
PATIENCE = 4 * fix_workers.PATIENCE
wait_until = partial(fix_workers.wait_until, patience=PATIENCE)


class Site:
    """Starts the project's processes, each with the ``broker_write_url`` of its deploy."""

    def __init__(self, processes, url):
        self.processes, self.url = processes, url
        self.file = processes.folder / "runs"
        self.file.touch()
        processes.environment |= {
            "SWITCH_REDIS": url,
            "SWITCH_FILE": str(self.file),
            "PGJOBS_TEST_SETTINGS": json.dumps({"CELERY_APP": f"{PROJECT}.app"}),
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
            return self.processes.start("pgjobs_worker", "--maintain", durations=durations)
        command = ("--app", PROJECT, "worker", "--without-mingle", "--without-gossip")
        return self.processes.start(*command, module="celery", durations=durations)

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

    def ran_in(self, name):
        """Return the producers whose tasks a worker has run."""
        return {key.rpartition("-")[0] for _, key, process in self.lines() if process == name}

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
@pytest.mark.parametrize("kind", ["on_tables", "pgjobs"], ids=["celery worker", "pgjobs_worker"])
def test_every_task_runs_once_across_the_switch_and_back(site, kind):
    before, old = site.start("producer", "before"), site.start("celery", "old")
    site.wait_for("old")

    # The switch.
    stop(old)
    site.wait_for_backlog()
    switched = site.start("producer", "switched", "pgjobs://")
    draining = site.start("celery", "draining", "pgjobs://")
    ours = site.start(kind, "ours", "pgjobs://")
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
    leaving = site.start(kind, "leaving")
    site.wait_for("back")
    stop(switched)
    site.processes.wait_until_empty(PATIENCE)
    stop(leaving, back)

    expected = Counter((step, key) for step in STEPS for key in site.sent())
    wait_until(lambda: site.runs() >= expected, "every task has run")
    stop(new)
    assert site.runs() == expected
    assert site.ran_in("draining") == {"before"}
    # Chains and retries have crossed over, in both directions.
    assert site.ran_in("ours") | site.ran_in("leaving") == {"before", "switched"}
    assert site.ran_in("new") >= {"switched", "back"}
    assert site.processes.value("SELECT count(*) FROM jobs_completed WHERE status = 'dead'") == 0
