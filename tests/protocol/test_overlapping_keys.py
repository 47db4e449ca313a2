"""Concurrent clients with random, overlapping keys, beside a worker: no request fails.

Each request makes one bulk enqueue. ``PGJOBS_EXAMPLES=300`` sets the requests per client.
"""

from __future__ import annotations

import os
from contextlib import closing
from datetime import timedelta
from random import Random

import pytest
from django.db import OperationalError, connection, transaction
from psycopg.errors import SerializationFailure

from django_pgjobs import JobContext, enqueue_batch, enqueue_many
from tests.app.jobs import noop
from tests.backend.conftest import worker  # noqa: F401
from tests.tiers import sample

CLIENTS = 4
KEYS = 6
REQUESTS = int(os.environ.get("PGJOBS_EXAMPLES", "10"))
MOMENT = timedelta(milliseconds=50)

#: The key whose jobs are never due, so that they are always replaced in place.
PARKED = 3


@pytest.fixture
def kinds(tables, declare):
    """Return a function for each way of using a key, which prepares a job with a given one."""

    @declare(unique_by="key")
    def unique(context: JobContext, key: int):
        if key % 2 and context.attempt == 1:
            raise ConnectionError

    @declare(unique_by="key", unique_for=MOMENT)
    def throttled(key: int): ...

    @declare(unique_by="key", debounce=MOMENT, group_by="key")
    def debounced(key: int): ...

    def with_key(key, **options):
        delay = "1d" if key == PARKED else None
        return noop.using(unique_key=str(key), delay=delay, **options).prepare()

    return {
        "unique": unique.prepare,
        "replace": unique.using(replace=True).prepare,
        "skip": unique.using(replace=True, if_started="skip").prepare,
        "group": lambda key: unique.using(replace=True, group=str(key % 2)).prepare(key),
        "idempotent": with_key,
        "corrected": lambda key: with_key(key, replace=True),
        "dependent": unique.using(after=noop.enqueue()).prepare,
        "throttle": throttled.prepare,
        "debounce": debounced.prepare,
    }


def request(dice, chosen, level):
    jobs = [dice.choice(chosen)(key) for key in dice.sample(range(KEYS), 4)]
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
        if dice.random() < 0.7:
            enqueue_many(jobs)
        else:
            enqueue_batch(jobs[1:], always=jobs[0])
        transaction.set_rollback(dice.random() < 0.1)


@pytest.mark.slow
@pytest.mark.timeout(20 * REQUESTS)
@pytest.mark.usefixtures("kinds", "worker")
@pytest.mark.parametrize(
    ("names", "level"),
    sample(
        [
            ("replace", "READ COMMITTED"),
            ("unique throttle", "READ COMMITTED"),
            ("", "READ COMMITTED"),
            ("replace dependent", "REPEATABLE READ"),
        ]
    ),
)
def test_one_call_per_transaction_never_deadlocks(kinds, background, names, level):
    chosen = [kinds[name] for name in names.split() or kinds]

    def client(seed):
        dice = Random(seed)
        with closing(connection):
            for _ in range(REQUESTS):
                try:
                    request(dice, chosen, level)
                except OperationalError as error:
                    if not isinstance(error.__cause__, SerializationFailure):
                        raise

    clients = [background(client, seed) for seed in range(CLIENTS)]

    assert [error for one in clients if (error := one.exception())] == []
