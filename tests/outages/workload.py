"""The workload, in parts. Each enqueues a few jobs, and returns what must become of them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from celery import chord
from django.db import connection

from django_pgjobs import enqueue_batch
from tests.outages import jobs

#: Hourly, with two scheduled times to catch up on, and the next in half an hour.
SCHEDULE = """
INSERT INTO cron_schedules
    (name, job_name, cron_expression, catch_up, overlap, payload, active_since)
VALUES ('hourly', 'tests.outages.jobs.plain',
    extract(minute FROM now() + interval '30 minutes') || ' * * * *', 'catch_up', 'allow',
    '{"label": "cron"}', now() - interval '2 hours')
"""

ABANDON = """
UPDATE jobs_active
SET status = 'running', attempt = 1, claims = 1, fence_token = nextval('jobs_fence'),
    locked_by = 'crashed', locked_at = now(), started_at = now(), lease_expires = now()
"""

PARTITIONS = "SELECT relname FROM pg_class WHERE relkind = 'r' AND relname ~ '^jobs_completed_2'"


@dataclass(frozen=True)
class Expected:
    """What must become of the jobs with a label.

    Attributes:
        runs: the calls of their handler. None if it may be repeated after a rollback.
        statuses: in which they may end.
        losses: the attempts that they lose even without an outage.
        books: a completed job leaves exactly one effect, and any other job leaves none.
        after: the label of a job that must run first.
        task: the AsyncResult of a Celery task, which must get the ``result``.
    """

    label: str
    jobs: int = 1
    runs: int | None = 1
    statuses: tuple[str, ...] = ("completed",)
    losses: int = 0
    books: bool = False
    after: str = ""
    task: Any = None
    result: Any = None


def single(job, **expected):
    """Return a part with one job."""

    def enqueue():
        job.enqueue(label="job")
        return [Expected("job", **expected)]

    return enqueue


def once():
    jobs.once.enqueue(label="succeeds")
    jobs.once.enqueue(label="fails", fails=True)
    return [Expected("succeeds"), Expected("fails", statuses=("dead",))]


def limit():
    # The second job hands its permit to the third.
    labels = ["first", "second", "third"]
    for label in labels:
        jobs.limited.enqueue(label=label)
    return [Expected(label) for label in labels]


def group():
    jobs.grouped.enqueue(label="first", key=1)
    jobs.grouped.enqueue(label="second", key=1)
    jobs.grouped.enqueue(label="third", key=1)
    return [
        Expected("first"),
        Expected("second", after="first"),
        Expected("third", after="second"),
    ]


def batch():
    member, callback = (jobs.plain.prepare(label=label) for label in ("member", "callback"))
    enqueue_batch([member], on_success=callback)
    return [Expected("member"), Expected("callback", after="member")]


def celery_chord():
    header = [jobs.early.s(label="early"), jobs.late.s(label="late")]
    body = chord(header, jobs.early.s(label="body"), app=jobs.app).delay()
    early, late = body.parent.results
    return [
        Expected("early", task=early, result=["early"]),
        Expected("late", task=late, result=["late"]),
        Expected("body", task=body, result=["body", [["early"], ["late"]]]),
    ]


def celery_chain():
    last = (jobs.early.s(label="first") | jobs.failing.si(label="last")).delay()
    return [
        Expected("first", task=last.parent, result=["first"]),
        Expected("last", task=last, result=ValueError("last"), statuses=("dead",)),
    ]


def cron():
    with connection.cursor() as cursor:
        cursor.execute(SCHEDULE)
    return [Expected("cron", jobs=2, runs=2)]


def crash():
    """Leave a job with a worker that has died, which does cost an attempt."""
    jobs.plain.enqueue(label="job")
    with connection.cursor() as cursor:
        cursor.execute(ABANDON)
    return [Expected("job", losses=1)]


def partitions():
    """Leave a job in the default partition, for maintenance to move into a new one."""
    with connection.cursor() as cursor:
        cursor.execute(PARTITIONS)
        for (name,) in cursor.fetchall():
            cursor.execute(f"DROP TABLE {name}")
    jobs.plain.enqueue(label="job").cancel()
    return [Expected("job", runs=0, statuses=("cancelled",))]


PARTS = {
    "plain": single(jobs.plain),
    "retried": single(jobs.retried, runs=2),
    "once": once,
    "slow": single(jobs.slow),
    "atomic": single(jobs.atomic, runs=None, books=True),
    # If its transaction is lost, it can neither complete nor run again.
    "atomic-once": single(jobs.atomic_once, statuses=("completed", "dead"), books=True),
    "limit": limit,
    "group": group,
    "batch": batch,
    "steps": single(jobs.steps, runs=None, books=True),
    "async-step": single(jobs.async_step),
    "chord": celery_chord,
    "chain": celery_chain,
    "cron": cron,
    "crash": crash,
    "partitions": partitions,
}
