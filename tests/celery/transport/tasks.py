"""Celery tasks that know nothing of django-pgjobs."""

from __future__ import annotations

import json
import os
import re
import signal
from functools import partial
from pathlib import Path
from threading import Event

from celery import Celery, signals
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from django.db import connection, transaction
from kombu import Exchange, Queue

#: In the tests' own process, the app must not become the current or the default one.
IS_PROJECT = os.environ.get("DJANGO_SETTINGS_MODULE") == f"{__package__}.settings"

app = Celery("shop", set_as_current=IS_PROJECT, fixups=None if IS_PROJECT else [])
app.conf.update(
    broker_transport="django_pgjobs.celery:Transport",
    broker_transport_options={"priorities": "lowest_first", "immediate_tasks": ["shop.report*"]},
    result_backend="django_pgjobs.celery:ResultBackend",
    accept_content=["json", "pickle"],
    task_queues=[
        Queue("celery"),
        Queue("feeds", Exchange("news", type="topic"), routing_key="feed.#"),
    ],
)
app.conf.update(json.loads(os.environ.get("CELERY_TEST_CONF", "{}")))

#: What has happened in this process.
events = []


def note(*event):
    events.append(event)
    if IS_PROJECT:
        with Path(os.environ["CELERY_TEST_EVENTS"]).open("a") as file:
            file.write(json.dumps([os.getpid(), *event]) + "\n")


def task(**options):
    return lambda run: app.task(name=f"shop.{run.__name__}", shared=False, **options)(run)


@task()
def add(x, y):
    note("add", x, y)
    return x + y


@task()
def total(numbers):
    return sum(numbers)


@task()
def keep(*args, **kwargs):
    events.append((args, kwargs))


@task()
def report():
    pass


@task()
def fail():
    note("fail")
    raise KeyError("no such order")


@task()
def on_error(request, error, traceback):
    note("errback", type(error).__name__)


@task(bind=True, max_retries=12)
def flaky(self, failures, **options):
    note("flaky", self.request.retries, self.request.delivery_info["redelivered"])
    if self.request.retries < failures:
        with transaction.atomic():
            self.retry(exc=OSError(f"try {self.request.retries}"), countdown=60, **options)
    return self.request.retries


@task(bind=True)
def count_down(self, number):
    if number:
        raise self.retry(args=[number - 1], countdown=0)
    return "done"


@task(bind=True)
def replaced(self):
    with transaction.atomic():
        return self.replace(add.s(1, 2))


@task()
def ignored():
    raise Ignore


@task(bind=True)
def ignored_in_state(self, state, meta):
    self.update_state(state=state, meta=meta)
    raise Ignore


@task(acks_late=True)
def rejected(requeue):
    raise Reject("busy", requeue=requeue)


@task(acks_late=True)
def late():
    note("late")


@task(rate_limit="2/h")
def limited():
    pass


@task()
def hang():
    note("hang")
    Event().wait()


@task()
def gated(path):
    note("gated")
    while not Path(path).exists():
        Event().wait(0.02)


@task(acks_late=True)
def gated_late(path):
    gated(path)


@task(soft_time_limit=1.5)
def soft():
    try:
        Event().wait()
    except SoftTimeLimitExceeded:
        return "cleaned up"


@task()
def busy():
    # As after a soft time limit that has interrupted a query.
    connection.ensure_connection()
    connection.connection.pgconn.send_query(b"SELECT 1")


@task()
def hard():
    # It holds the GIL, so no thread of its own process could stop it.
    re.match(r"(a+)+$", "a" * 100 + "b")


@task()
def crash():
    note("crash")
    os.kill(os.getpid(), signal.SIGKILL)


@task(bind=True, acks_late=True, reject_on_worker_lost=True)
def crash_late(self, always):
    if always:
        note("hopeless")
    if always or not self.request.delivery_info["redelivered"]:
        os.kill(os.getpid(), signal.SIGKILL)
    return "redelivered"


def note_signal(name, **kwargs):
    note(name)


if IS_PROJECT:
    for _name in (
        "celeryd_init",
        "worker_init",
        "worker_ready",
        "worker_process_init",
        "worker_shutting_down",
        "worker_process_shutdown",
        "worker_shutdown",
    ):
        getattr(signals, _name).connect(
            partial(note_signal, _name), weak=False, dispatch_uid=_name
        )
