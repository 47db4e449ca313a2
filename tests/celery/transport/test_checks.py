"""What manage.py check says about a Celery app."""

from __future__ import annotations

import celery
import pytest
from celery import Celery, Task, bootsteps, signals
from celery.worker.control import Panel
from kombu import Exchange, Queue
from kombu.common import Broadcast

from django_pgjobs import job
from django_pgjobs.celery.loading import TRANSPORT
from django_pgjobs.celery.moving.checks import list_problems, list_worker_problems

from . import tasks

#: Set by each test.
APP = None

REDIS_ORDER = {"priorities": "lowest_first"}


class Locking(Task):
    def apply_async(self, *args, **kwargs):
        """Take the lock."""

    def after_return(self, *args):
        """Release it."""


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
        general = list_problems()
        assert not {"pgjobs.W040", "pgjobs.W041"} & {problem.id for problem in general}
        return [one.id.removeprefix("pgjobs.") for one in general + list_worker_problems(app)]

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
        ({"task_queues": [Queue("celery"), Broadcast("all")]}, {}, ["W041"]),
        ({"task_queues": [Queue("celery", Exchange("all", "headers"))]}, {}, ["E041"]),
        ({"task_always_eager": True, "broker_url": ""}, {}, ["W043"]),
        ({"task_always_eager": True, "broker_url": "pgjobs://"}, {}, []),
        ({}, {"base": Locking}, ["W044"]),
        ({"broker_transport_options": {"immediate_tasks": ["check*"]}}, {"base": Locking}, []),
        ({"task_routes": {"checked": "no spaces"}}, {}, ["E041"]),
        ({"task_routes": ([("*", {"priority": 1})],)}, {}, ["E041"]),
        ({"broker_transport_options": {"priorities": 1}}, {}, ["E041"]),
        ({"broker_transport_options": {"visibility_timeout": 1, "sep": ":"}}, {}, ["W046"] * 2),
        ({"broker_transport_options": {"queue_order_strategy": "shop:Cycle"}}, {}, ["W046"]),
        ({"broker_transport_options": {"queue_order_strategy": "round_robin"}}, {}, []),
        ({"broker_transport_options": {"queue_order_strategy": "sorted"}}, {}, ["W041"]),
        ({"task_queues": [Queue("celery", message_ttl=5)]}, {}, ["W046"]),
        ({"task_queues": [Queue("celery", queue_arguments={"x-max-length": 5})]}, {}, ["W046"]),
        ({"task_queues": [Queue("celery", queue_arguments={"x-max-priority": 5})]}, {}, []),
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
    class Probe(bootsteps.Step):
        pass

    assert check({}, prepare=lambda app: app.steps["worker"].add(Probe)) == ["W041"]


def test_a_control_command(check, monkeypatch):
    monkeypatch.setitem(Panel.data, "refresh", tasks.note)

    assert check({}) == ["W041"]


@pytest.mark.parametrize("signal", [signals.celeryd_init, signals.heartbeat_sent])
def test_a_receiver(check, signal):
    signal.connect(tasks.note_signal)
    try:
        assert check({}) == ["W041"]
    finally:
        signal.disconnect(tasks.note_signal)


@pytest.mark.parametrize(
    ("module", "setting"),
    [("redbeat", "redbeat_redis_url"), ("celery_singleton", "singleton_backend_url")],
)
def test_an_add_on_that_reads_the_broker_url(check, monkeypatch, tmp_path, module, setting):
    (tmp_path / f"{module}.py").touch()
    monkeypatch.syspath_prepend(tmp_path)

    assert check({}) == ["W045"]
    assert (
        check({setting: "redis://localhost"}) == check({"broker_url": "redis://localhost"}) == []
    )


def test_queues_for_a_broker(check, settings):
    settings.PGJOBS = {**settings.PGJOBS, "CELERY_QUEUES": ["bulk"]}

    assert check({}) == ["E041"]


def test_an_untested_version(check, monkeypatch):
    monkeypatch.setattr(celery, "VERSION", (6, 0, 0))

    assert check({}) == ["W042"]


def test_an_app_that_is_not_found(settings):
    settings.PGJOBS, settings.CELERY_BROKER_TRANSPORT = {}, TRANSPORT

    assert [problem.id for problem in list_problems()] == ["pgjobs.E040"]
