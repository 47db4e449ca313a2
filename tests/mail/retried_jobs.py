"""Jobs for a real worker that send mail and run again. Their mail stays in the queue."""

from __future__ import annotations

import os

from django.core.mail import EmailMessage

from django_pgjobs import JobContext, Snooze, job
from django_pgjobs.mail import EmailBackend, email_options


def send(name: str) -> None:
    with email_options(delay="1 day"):
        EmailBackend().send_messages([EmailMessage("Hi", to=[f"{name}@example.com"])])


def fail_at_first(context: JobContext) -> None:
    if context.claims == 1:
        raise ConnectionError("The CRM is down.")


@job(backoff=0)
async def in_loop(context: JobContext) -> None:
    send("loop")
    fail_at_first(context)


@job(backoff=0, pool="processes")
def in_child(context: JobContext, then: str) -> None:
    send(then)
    fail_at_first(context)
    if context.claims == 2 and then == "snooze":
        raise Snooze(0)
    if context.claims == 2 and then == "crash":
        os._exit(1)
