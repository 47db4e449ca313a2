"""Orders that are charged, then shipped or refunded. Run the module to place some.

The app has Celery's default settings. Each way to charge is a task, which notes its effects.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from pathlib import Path
from threading import Event

import django
from celery import Celery, Task, signals
from django.db import Error, connection, transaction

FOLDER = Path(os.environ["SHOP_FOLDER"])

app = Celery("shop")
app.conf.update(json.loads(os.environ["SHOP_CONF"]), worker_proc_alive_timeout=60)


@app.task(name="note")
def note(way, effect):
    with (FOLDER / "effects").open("a") as file:
        file.write(f"{way} {effect}\n")


def way(**options):
    defaults = {"bind": True, "default_retry_delay": 0}
    return lambda run: app.task(name=run.__name__, **defaults, **options)(run)


def query(sql="SELECT 1"):
    with connection.cursor() as cursor:
        cursor.execute(sql)


def charge(task):
    """Return whether this is the first try."""
    query()
    note(task.name, "retried" if task.request.retries else "charged")
    return not task.request.retries


def lose_session():
    query("SELECT pg_terminate_backend(pg_backend_pid())")


def wait_for_gate():
    while not (FOLDER / "gate").exists():
        Event().wait(0.02)


@signals.task_postrun.connect
def note_end(**kwargs):
    with (FOLDER / "ends").open("a") as file:
        file.write(".")


class RetryingOnFailure(Task):
    def on_failure(self, *args):
        self.retry()


class FailingToReport(Task):
    """Raises where a result backend would during its outage."""

    def on_retry(self, *args):
        raise ConnectionError

    on_failure = on_retry


class HangingOnRetry(Task):
    def on_retry(self, *args):
        note(self.name, "asked")
        Event().wait()


@way()
def plain(self):
    charge(self)


@way()
def mistyped(self):
    charge(self)
    raise TypeError


@way()
def retrying(self):
    if charge(self):
        with transaction.atomic():
            self.retry()


@way()
def cut_off(self):
    charge(self)
    try:
        lose_session()
    except Error:
        # As if to save the order as failed.
        query()


@way(autoretry_for=[Error])
def cut_off_retrying(self):
    if charge(self):
        lose_session()


@way(base=RetryingOnFailure)
def retrying_in_hook(self):
    if charge(self):
        raise KeyError


@way(base=FailingToReport)
def unreported_retry(self):
    if charge(self):
        self.retry()


@way()
def crashing(self):
    charge(self)
    os.kill(os.getpid(), signal.SIGKILL)


@way()
def crashing_after_retry(self):
    if charge(self):
        self.retry(throw=False)
        os.kill(os.getpid(), signal.SIGKILL)


@way(base=HangingOnRetry)
def hanging_after_retry(self):
    if charge(self):
        self.retry()


@way()
def endless(self):
    charge(self)
    Event().wait()


@way()
def gated(self):
    charge(self)
    wait_for_gate()


@way()
def gated_retrying(self):
    if charge(self):
        wait_for_gate()
        self.retry()


if __name__ == "__main__":
    django.setup()
    for name in sys.argv[1:]:
        charging = app.tasks[name].si().on_error(note.si(name, "refunded"))
        (charging | note.si(name, "shipped")).delay()
