"""Additions to the app of tasks.py in the workers of test_remote_control.py."""

from __future__ import annotations

from threading import Event

from celery.exceptions import SoftTimeLimitExceeded
from celery.worker.control import inspect_command
from kombu.common import Broadcast

from .tasks import app, note, task

app.conf.task_queues.append(Broadcast("everyone"))


@inspect_command()
def echo(state, text):
    return text


@inspect_command()
def neighbors(state):
    return sorted(state.consumer.gossip.state.workers)


@task(bind=True, ignore_result=True)
def greet(self, word):
    note(f"{word} {self.request.hostname}")


@task()
def linger(secret):
    try:
        note("lingering")
        Event().wait(120)
    except SoftTimeLimitExceeded:
        note("cleaned up")
