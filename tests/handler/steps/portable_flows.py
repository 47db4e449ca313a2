"""Workflows that every recent release can run. A test copies this file beside that code."""

from __future__ import annotations

import os
import signal
import time
from functools import partial
from pathlib import Path

from django_pgjobs import JobContext, Snooze, job


def note(effect: str) -> None:
    with Path(os.environ["EFFECTS"]).open("a", encoding="utf-8") as file:
        print(effect, file=file)


def fail_first(context: JobContext, effect: str, error: Exception) -> None:
    if context.claims == 1:
        raise error
    note(effect)


@job(name="portable.retried")
def retried(context: JobContext) -> None:
    context.step("invoice", partial(note, "invoice"), max_attempts=1)
    charge = partial(fail_first, context, "charge", ConnectionError())
    context.step("charge", charge, max_attempts=2, backoff=3600)


@job(name="portable.polling")
def polling(context: JobContext) -> None:
    context.step("export", partial(note, "export"))
    context.step("poll", partial(fail_first, context, "poll", Snooze(3600)), max_attempts=1)


@job(name="portable.saga")
def saga(context: JobContext) -> None:
    try:
        context.step("flight", partial(fail_first, context, "flight", KeyError()), max_attempts=1)
    except KeyError:
        context.sleep("pause", 3600)
        context.step("train", partial(note, "train"), max_attempts=1)


@job(name="portable.drip")
def drip(context: JobContext) -> None:
    if context.claims == 1:
        context.step("welcome", partial(note, "welcome"))
        context.sleep("pause", 3600)


@job(name="portable.deployed")
def deployed(context: JobContext) -> None:
    def reserve() -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        while not context.is_stopping:
            time.sleep(0.01)
        note("reserve")

    context.step("reserve", reserve, max_attempts=1)
    context.step("ship", partial(note, "ship"), max_attempts=1)


@job(name="portable.killed")
def killed(context: JobContext) -> None:
    def transfer() -> None:
        note("transfer")
        if context.claims == 1:
            os.kill(os.getpid(), signal.SIGKILL)

    try:
        context.step("transfer", transfer, max_attempts=1)
    except Exception:
        note("fallback")
