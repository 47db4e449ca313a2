"""Jobs that hang while their transaction holds an advisory lock, and ways to enqueue."""

from __future__ import annotations

import threading

from django.db import connection, transaction

from django_pgjobs import JobContext, enqueue_many, job
from tests.app.jobs import noop
from tests.ledger import note

#: Ignores cancellations until well after the timeout, so that only a termination could end it.
STUBBORN = """
    DO $$ BEGIN
        WHILE clock_timestamp() < now() + interval '5 s' LOOP
            BEGIN PERFORM pg_sleep(1); EXCEPTION WHEN query_canceled THEN END;
        END LOOP;
    END $$
"""


def hang(context: JobContext, query: str = "") -> None:
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SELECT pg_advisory_xact_lock_shared(4711)")
        note(context, "start")
        if query:
            cursor.execute(query)
        threading.Event().wait()


hang_forever = job(name="pgpool.forever", max_attempts=1)(hang)
time_out = job(name="pgpool.timeout", max_attempts=1, timeout=2)(hang)


def enqueue_in_every_way() -> None:
    for options in ({}, {"priority": 1}, {"group": "g"}, {"after": noop.enqueue()}):
        noop.using(**options).enqueue()
        enqueue_many([noop.using(**options).prepare()] * 2)
        with transaction.atomic():
            noop.using(**options).enqueue()
