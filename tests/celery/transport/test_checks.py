"""What manage.py check says about a Celery app."""

from __future__ import annotations

import celery
import pytest
from celery import Celery, bootsteps
from kombu import Queue
from kombu.common import Broadcast

from django_pgjobs import job
from django_pgjobs.celery.checks import list_problems
from django_pgjobs.celery.loading import TRANSPORT

from . import tasks

#: Set by each test.
APP = None

REDIS_ORDER = {"priorities": "lowest_first"}


@pytest.fixture
def check(settings, monkeypatch):
    """Return the ids of the problems of an app with these settings and a task."""

    def check(conf, task_options=(), prepare=lambda app: None):
        app = Celery(set_as_current=False, fixups=[])
        app.conf.update({"broker_transport": TRANSPORT, **conf})

        @app.task(name="checked", shared=False, **dict(task_options))
        def checked():
            pass

        prepare(app)
        monkeypatch.setitem(globals(), "APP", app)
        settings.PGJOBS = {**settings.PGJOBS, "CELERY_APP": f"{__name__}.APP"}
        return [problem.id.removeprefix("pgjobs.") for problem in list_problems()]

    return check


@pytest.mark.parametrize(
    ("conf", "task_options", "expected"),
    [
        ({}, {}, []),
        (
            {"broker_url": "redis://localhost", "task_routes": [lambda *args, **named: None]},
            {},
            [],
        ),
        ({"broker_transport": None, "task_protocol": 1}, {}, []),
        ({"imports": ["no_such_module"]}, {}, ["E040"]),
        ({"task_protocol": 1}, {}, ["E041"]),
        ({"result_backend": "rpc://"}, {}, ["E041"]),
        ({"broker_url": "redis+socket:///redis.sock"}, {}, ["E041"]),
        ({"task_queues": [Queue("celery"), Broadcast("all")]}, {}, ["E041"]),
        ({"task_routes": {"checked": "no spaces"}}, {}, ["E041"]),
        ({"task_routes": ([("*", {"priority": 1})],)}, {}, ["E041"]),
        ({"broker_transport_options": {"priorities": 1}}, {}, ["E041"]),
        ({"task_default_priority": 1}, {}, ["E041"]),
        ({"task_default_priority": 1, "broker_transport_options": REDIS_ORDER}, {}, []),
        ({"worker_pool": "gevent", "task_time_limit": 5}, {}, ["W041"]),
        ({}, {"rate_limit": "fast"}, ["E042", "W040"]),
        ({}, {"rate_limit": "1/s"}, ["W040"]),
        ({"worker_disable_rate_limits": True}, {"rate_limit": "1/s"}, []),
        ({"worker_send_task_events": True}, {}, ["W041"]),
        ({}, {"Strategy": "batches:strategy"}, ["W041"]),
        ({"worker_pool": "threads"}, {"time_limit": 5}, ["W041"]),
    ],
)
def test_settings_and_tasks(check, conf, task_options, expected):
    assert check(conf, task_options) == expected


def test_a_job_with_the_name_of_a_task(check):
    job(name="checked")(tasks.note_signal)

    assert check({}) == ["E042"]


def test_bootsteps(check):
    assert check({}, prepare=lambda app: app.steps["worker"].add(bootsteps.Step)) == ["W041"]


def test_queues_for_a_broker(check, settings):
    settings.PGJOBS = {**settings.PGJOBS, "CELERY_QUEUES": ["bulk"]}

    assert check({}) == ["E041"]


def test_an_untested_version(check, monkeypatch):
    monkeypatch.setattr(celery, "VERSION", (6, 0, 0))

    assert check({}) == ["W042"]


def test_an_app_that_is_not_found(settings):
    settings.PGJOBS, settings.CELERY_BROKER_TRANSPORT = {}, TRANSPORT

    assert [problem.id for problem in list_problems()] == ["pgjobs.E040"]
