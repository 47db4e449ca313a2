"""``pgjobs_celery_report``, for a project that still has its broker."""

from __future__ import annotations

import sys

import pytest
from celery import Celery
from django.core.management.base import CommandError
from kombu.common import Broadcast

from tests.management.calls import answer, run

APP = f"{__name__}:app"


@pytest.fixture
def app(monkeypatch):
    # Nothing listens on this port.
    app = Celery("shop", broker="redis://127.0.0.1:1", set_as_current=False, fixups=[])
    monkeypatch.setattr(sys.modules[__name__], "app", app)
    return app


def work():
    pass


def add_task(app, **options):
    task = app.task(name="shop.work", shared=False, lazy=False)(work)
    # As task_annotations does. Celery 5.7 warns of a queue or priority in the decorator.
    for name, value in options.items():
        setattr(task, name, value)
    task._exec_options = None


def report():
    found = answer("pgjobs_celery_report", app=APP)
    (task,) = [task for task in found["tasks"] if task["name"] == "shop.work"]
    return [one["kind"] for one in task["differences"]], [
        one["kind"] for one in found["all_tasks"]
    ]


@pytest.mark.parametrize(
    ("options", "kinds"),
    [
        ({"time_limit": 1}, []),
        ({"rate_limit": "10/m"}, ["rate_limit"]),
        ({"acks_late": True}, ["redelivery"]),
        ({"throws": (KeyError,)}, ["throws"]),
        ({"soft_time_limit": 3600}, ["shutdown"]),
        ({"priority": 3}, ["priority"]),
        ({"serializer": "pickle"}, ["opaque_arguments"]),
        ({"compression": "gzip"}, ["opaque_arguments"]),
    ],
)
def test_a_tasks_options_are_reported(app, options, kinds):
    add_task(app, **options)

    assert report() == (["transaction", *kinds], ["shutdown", "priority", "worker"])


@pytest.mark.parametrize("options", [{"queue": "a b"}, {"rate_limit": "x"}])
def test_a_task_that_cannot_run_is_reported(app, options):
    add_task(app, **options)

    assert report()[0][0] == "unsupported"


def test_what_the_transport_options_settle_is_not_reported(app):
    add_task(app, priority=3)
    app.conf.broker_transport_options = {"priorities": "lowest_first", "immediate_tasks": ["s*"]}

    assert report() == ([], ["shutdown", "worker"])


def test_settings_are_reported(app):
    add_task(app)
    app.conf.update(
        broker_url="amqp://127.0.0.1:1",
        result_backend="rpc://",
        task_queues=[Broadcast("everyone")],
        task_always_eager=True,
        task_time_limit=1,
        worker_pool="gevent",
        worker_send_task_events=True,
    )

    general = ["unsupported", "shutdown", "pool", "events", "eager", "worker", "worker"]
    assert report() == (["transaction", "time_limit"], general)


def test_the_text_has_a_row_for_each_task_of_the_configured_app(app, settings):
    add_task(app, rate_limit="10/m", queue="mail")
    settings.PGJOBS = {"CELERY_APP": f"{__name__}.app"}

    rows = [line.split() for line in run("pgjobs_celery_report").splitlines()]

    assert ["shop.work", "mail", "transaction,", "rate_limit", "(10/m)"] in rows


def test_what_applies_to_celery_worker_comes_first(app):
    add_task(app, rate_limit="10/m", acks_late=True)
    app.conf.broker_transport_options = {"sentinel_kwargs": {"password": "secret"}}

    first, _, second = run("pgjobs_celery_report", app=APP).partition("pgjobs_worker")

    assert all(word in first for word in ("sentinel_kwargs", "redelivery:", "WorkerLostError"))
    assert all(word in second for word in ("--queues", "rate_limit:", "shutdown:"))
    assert "secret" not in first


@pytest.mark.parametrize("name", ["nowhere.celery", f"{__name__}:APP", "json"])
def test_a_name_that_is_no_app_is_an_error(name):
    with pytest.raises(CommandError):
        run("pgjobs_celery_report", app=name)


@pytest.mark.parametrize(("url", "warns"), [("redis://127.0.0.1:1", True), ("pgjobs://", False)])
def test_an_eager_setting_that_is_off_matters_only_before_the_switch(app, settings, url, warns):
    add_task(app)
    settings.CELERY_TASK_ALWAYS_EAGER = False
    app.conf.broker_url = url

    assert ("eager" in report()[1]) is warns
