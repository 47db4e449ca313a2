"""Serving all queues except some, and weights in other tools' spellings."""

from __future__ import annotations

import signal
from contextlib import contextmanager
from threading import Thread

import pytest
from django.core.management import CommandError, call_command
from django.core.signals import request_started

from django_pgjobs import embedded
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.exceptions import OperationError
from django_pgjobs.models import ActiveJob, CompletedJob, JobWorker
from django_pgjobs.monitoring.status.health import read_health_data
from django_pgjobs.worker.claim.served_queues import choose_queues
from django_pgjobs.worker.options import parse_queues
from django_pgjobs.worker.worker import Worker
from tests import factories
from tests.fixtures.workers import PATIENCE, wait_until
from tests.monitoring.backlogs import ago
from tests.worker.options import worker_options


def noop():
    pass


def registry_with(queue):
    registry = Registry()
    registry.add(JobDefinition(name="tests.noop", function=noop, queue=queue))
    return registry


@contextmanager
def running(**given):
    worker = Worker(worker_options(**given), registry_with("video"))
    thread = Thread(target=worker.run)
    thread.start()
    try:
        yield thread
    finally:
        worker.stop()
        thread.join(PATIENCE)


@pytest.mark.parametrize(
    "excluded",
    [[], ["video", "undeclared"], ["default", "video"], ["default", "video", "undeclared", "new"]],
    ids=str,
)
def test_a_worker_empties_all_queues_but_the_excluded_ones(tables, excluded):
    for queue in ("default", "video", "undeclared", "new"):
        factories.pending_job(queue_name=queue)

    with running(excluded_queues=excluded, until_empty=True) as thread:
        thread.join(PATIENCE)
        assert not thread.is_alive()

    assert {job.queue_name for job in ActiveJob.objects.all()} == set(excluded)


@pytest.mark.slow
def test_health_reports_an_excluded_queue_that_no_one_serves(connection):
    factories.pending_job(queue_name="video", scheduled_at=ago())

    with running(excluded_queues=["default", "video"]):
        wait_until(JobWorker.objects.exists, "the worker has started")
        factories.pending_job(queue_name="new")
        wait_until(CompletedJob.objects.exists, "the new queue is served")
        problems = read_health_data(connection, get_settings()).causes

    assert ("unserved_queue", "video") in {(one.kind, one.name) for one in problems}


@pytest.mark.parametrize(
    ("excluded", "queues"), [("video=2", None), ("*", None), ("video", {"a": 1})]
)
def test_invalid_exclusions_are_refused(excluded, queues):
    with pytest.raises(CommandError, match="--exclude-queues"):
        call_command("pgjobs_worker", exclude_queues=excluded, queues=queues)
    with pytest.raises(OperationError, match="exclude_queues"):
        embedded.run_worker_here(exclude_queues=[excluded], queues=queues)


def test_a_misspelled_exclusion_gets_a_warning(caplog):
    choose_queues(worker_options(excluded_queues=["vidoe"]), registry_with("video"), None)

    assert "vidoe" in caplog.text


@pytest.mark.parametrize(
    ("text", "declared", "advice"),
    [
        ("default:6,push:4", "push", ["default=6.", "push=4."]),
        ("default,6,push,4", "push", ["default=6.", "push=4."]),
        ("default=6,push", "push", []),
        ("default:6", "default:6", []),
        ("6,shard:6,default:2024", "push", []),
    ],
)
def test_another_tools_weight_stays_a_name_and_gets_a_warning(caplog, text, declared, advice):
    queues = parse_queues(text)

    assert choose_queues(worker_options(queues=queues), registry_with(declared), None) == queues
    assert [line.split()[-1] for line in caplog.messages if "weight" in line] == advice


def test_an_embedded_worker_takes_exclusions(monkeypatch):
    monkeypatch.setattr(embedded, "_workers", [])
    monkeypatch.setattr(request_started, "connect", lambda *args, **kwargs: None)
    monkeypatch.setattr(signal, "signal", lambda *args: None)

    embedded.run_worker_here(exclude_queues=["video"])

    assert embedded._workers[0].options.excluded_queues == ["video"]
