"""The jobs of a busy site on which nothing is wrong."""

from __future__ import annotations

import random
import time
from datetime import timedelta

from django.db import transaction

from django_pgjobs import JobContext, Limit, Snooze, enqueue_batch, job


@job(breaker="mail server")
def send_mail() -> None:
    time.sleep(random.uniform(0, 0.2))


@job
def sync(context: JobContext, *, failures: int) -> None:
    if context.attempt <= failures:
        raise ConnectionResetError


@job(limits=[Limit("bank", concurrency=1, per_minute=120)])
def charge() -> None:
    time.sleep(random.uniform(0, 0.5))


@job(group_by="account")
def post_entry(*, account: int) -> None:
    time.sleep(random.uniform(0, 0.5))


@job
def export(*, seconds: float) -> None:
    time.sleep(seconds)


@job
def poll(*, until: float) -> None:
    if time.time() < until:
        raise Snooze(timedelta(seconds=10))


@job(cron="* * * * *", overlap="skip")
def refresh_rates() -> None:
    time.sleep(1)


def produce(seconds: int) -> None:
    """Enqueue about five jobs a second."""
    chance = random.Random(1)
    for second in range(seconds):
        with transaction.atomic():
            send_mail.enqueue()
            sync.enqueue(failures=chance.choices([0, 1, 2], [88, 10, 2])[0])
            charge.enqueue()
            post_entry.enqueue(account=chance.randrange(3))
            if second % 10 == 0:
                first = export.enqueue(seconds=chance.uniform(0, 8))
                send_mail.using(after=sync.using(after=first).enqueue(failures=0)).enqueue()
            if second % 30 == 0:
                members = [export.prepare(seconds=chance.uniform(0, 1)) for _ in range(20)]
                enqueue_batch(members, on_success=send_mail.prepare())
            if second % 300 == 0:
                # A job may snooze beyond its queue's target, unless another one waits for it.
                poll.enqueue(until=time.time() + 400)
                send_mail.using(after=poll.enqueue(until=time.time() + 200)).enqueue()
                send_mail.using(delay=timedelta(minutes=7)).enqueue()
        time.sleep(1 - time.time() % 1)
