"""A Celery project that notes each run in a file. As a program, it sends tasks until SIGTERM."""

from __future__ import annotations

import os
import signal
import sys
from itertools import count
from pathlib import Path
from threading import Event

import django
from celery import Celery, chord

app = Celery("switch", broker=os.environ["SWITCH_REDIS"], backend=os.environ["SWITCH_REDIS"])
app.conf.broker_write_url = os.environ["SWITCH_WRITE_URL"] or None
app.conf.broker_transport_options = {"priorities": "lowest_first"}
app.conf.worker_concurrency = 1


def write(*words):
    with Path(os.environ["SWITCH_FILE"]).open("a") as file:
        file.write(" ".join(words) + "\n")


@app.task(name="note")
def note(key, step, padding=""):
    write(step, key, os.environ["SWITCH_PROCESS"])
    return key


@app.task(name="retried", bind=True)
def retried(self, key):
    if not self.request.retries:
        raise self.retry(countdown=0)
    note(key, "retried")


def send(key):
    (note.s(key, "first") | note.s("second")).delay()
    note.apply_async((key, "late"), countdown=1)
    note.delay(key, "large", "x" * 80_000)
    retried.delay(key)
    chord([note.s(key, "left"), note.s(key, "right")])(note.si(key, "body"))


if __name__ == "__main__":
    django.setup()
    stopping = Event()
    signal.signal(signal.SIGTERM, lambda *ignored: stopping.set())
    for number in count():
        send(key := f"{sys.argv[1]}-{number}")
        write("sent", key, sys.argv[1])
        # The pauses grow, so that a slow machine's workers can catch up. Not stopping.wait(),
        # with which the signal handler could deadlock.
        Event().wait(min(0.05 * number, 2))
        if stopping.is_set():
            break
