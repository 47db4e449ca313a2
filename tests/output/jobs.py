"""Jobs that write, for real workers."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

from django.db import connection

from django_pgjobs import JobContext, job
from tests.fixtures.workers import wait_until


def _speak(context: JobContext, until: str) -> None:
    context.write("one ")
    wait_until(Path(until).exists, "the test has read the first word")
    context.write("two")


@job
def in_thread(context: JobContext, until: str) -> None:
    _speak(context, until)


@job
async def in_loop(context: JobContext, until: str) -> None:
    await asyncio.to_thread(_speak, context, until)


@job(pool="processes")
def in_process(context: JobContext, until: str) -> None:
    _speak(context, until)


@job(atomic=True)
def in_transaction(context: JobContext, until: str) -> None:
    _speak(context, until)


@job(pool="processes", atomic=True)
def in_both(context: JobContext, until: str) -> None:
    _speak(context, until)


@job(pool="processes")
def dies_after_step(context: JobContext) -> None:
    context.step("first", lambda: context.write("one "))
    if context.claims == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    context.write("two")


@job(atomic=True)
def blocks_the_writer(context: JobContext) -> None:
    connection.cursor().execute("LOCK TABLE pgjobs_output")
    context.write("one two")


@job
def says(context: JobContext, *, words: list[str]) -> None:
    for number, word in enumerate(words):
        context.step(str(number), lambda word=word: context.write(word))
