"""Tasks that leave Django's connection unfit for further use, for test_bookkeeping.py."""

from __future__ import annotations

from contextlib import suppress

from celery import Task
from django.db import Error, connection, transaction

from .tasks import add, app, busy, keep, task

__all__ = ["app"]


def execute(query):
    with suppress(Error), connection.cursor() as cursor:
        cursor.execute(query)


STATES = {
    "without autocommit": lambda: transaction.set_autocommit(False),
    "closed": lambda: execute("SELECT pg_terminate_backend(pg_backend_pid())"),
    "busy": busy,
    "search_path": lambda: execute("SET search_path = pg_catalog"),
    "role": lambda: execute("SET ROLE pg_monitor"),
    "read-only": lambda: execute("SET default_transaction_read_only = on"),
    "begun": lambda: execute("BEGIN"),
    "aborted": lambda: execute("BEGIN; SELECT 1 / 0"),
    # Last, because Django's connection never recovers from it.
    "in a block": lambda: transaction.atomic().__enter__(),
}


@task(bind=True)
def leave(self, state, then="return"):
    if self.request.retries:
        return 1
    STATES[state]()
    if then == "fail":
        raise KeyError(state)
    if then == "replace":
        return self.replace(add.s(1, 2))
    if then == "retry":
        raise self.retry(countdown=0, queue="feeds")
    return 1


@task()
def send_elsewhere():
    STATES["search_path"]()
    return add.delay(1, 2).id


class Undecided(Task):
    def on_success(self, *args):
        with transaction.atomic():
            keep.delay()
            transaction.set_rollback(True)


@task(base=Undecided)
def roll_back():
    transaction.set_autocommit(False)
    keep.delay()
    transaction.rollback()
    transaction.set_autocommit(True)
