"""Enqueue rounds of jobs that use every gate, until standard input ends. Print how many rounds."""

from __future__ import annotations

import select
import sys

import django
from django.db import transaction


def enqueue_round(name):
    from payroll import jobs

    from django_pgjobs import enqueue_batch, operations

    first = jobs.pay.using(tenant=7, **{jobs.KEY_OPTION: name}).enqueue(label=f"parent {name}")
    jobs.pay.using(after=first).enqueue(label=f"child {name}")
    jobs.post.enqueue(account=1, label=f"post {name}")
    jobs.export.enqueue(label=f"export {name}")
    jobs.remind.enqueue(label=f"reminder {name}")
    enqueue_batch(
        [jobs.pay.prepare(label=f"member {name}")],
        on_success=jobs.pay.prepare(label=f"callback {name}"),
    )
    booking = jobs.book.using(delay=jobs.LATER).enqueue(label=name)
    operations.cancel([booking.id])


if __name__ == "__main__":
    django.setup()
    rounds = 0
    while not select.select([sys.stdin], [], [], 0.15)[0]:
        with transaction.atomic():
            enqueue_round(f"{sys.argv[1]}/{rounds}")
        rounds += 1
    print(rounds)
