"""Start either kind of worker, and follow its tasks."""

from __future__ import annotations

import json

import pytest

from django_pgjobs.models import ActiveJob, CompletedJob
from tests.celery.transport import tasks
from tests.fixtures.workers import PATIENCE, wait_until


@pytest.fixture
def events(processes, tmp_path):
    """Point the processes at the project. Return a function that reads what its tasks noted."""
    file = tmp_path / "events"
    file.touch()
    processes.environment |= {
        "DJANGO_SETTINGS_MODULE": f"{__package__}.settings",
        "CELERY_TEST_EVENTS": str(file),
        "CELERY_TEST_CONF": json.dumps({"worker_concurrency": 1}),
    }

    def read(*names):
        lines = map(json.loads, file.read_text().split("\n")[:-1])
        return [(pid, name) for pid, name, *_ in lines if not names or name in names]

    return read


def configure(processes, **conf):
    processes.environment["CELERY_TEST_CONF"] = json.dumps(conf)


def error_of(result):
    return result.get(PATIENCE, propagate=False)


@pytest.fixture
def start(processes, events, quiet_bus):
    def start(*options, **durations):
        conf = json.loads(processes.environment["CELERY_TEST_CONF"])
        configure(processes, **conf | {"accept_content": ["json"]})
        command = ["-A", tasks.__name__, "worker", "-l", "INFO", "--without-mingle", *options]
        worker = processes.start(*command, module="celery", durations=durations)
        processes._wait_for_line(worker, " ready.")
        return worker

    return start


def job_of(result):
    return ActiveJob.objects.get(meta__celery=result.id)


def ended(result):
    return wait_until(CompletedJob.objects.filter(meta__celery=result.id).first, "the job ends")


def hang(events):
    """Return the result and the process of a task that has started and never returns."""
    before = len(events("hang"))
    signature = tasks.hang.s()
    signature.stamp(kind="hung")
    result = signature.apply_async(link_error=tasks.on_error.s())
    ((pid, _),) = wait_until(lambda: events("hang")[before:], "the task starts")
    return result, pid
