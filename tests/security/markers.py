"""Plant a marker through every feature that stores data, and find it in a dump."""

from __future__ import annotations

import logging
import re
from datetime import timedelta

from django_pgjobs import Breaker, JobContext, Limit, enqueue_batch, operations
from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.registry import registry
from django_pgjobs.operations.actions.schedules import put_schedule
from django_pgjobs.operations.bulk import ask
from django_pgjobs.operations.filters import ChosenJobs
from django_pgjobs.outbox import publish
from django_pgjobs.testing import run_jobs
from tests.app import tasks
from tests.app.jobs import collect, echo, noop
from tests.security.steps import dump

#: What ``plant`` needs in ``PGJOBS``.
SETTINGS = {"OUTBOX": {"shelf": {"BACKEND": "tests.outbox.targets.Shelf"}}}

HOUR = timedelta(hours=1)


def plant(declare, secret, label):
    """Run jobs that put ``secret`` where encryption reaches, and ``label`` everywhere else."""

    def refuse():
        raise ValueError(label)

    @declare(name="planted.flow", keep_logs="all", max_attempts=1, on_failure=collect)
    def flow(context: JobContext, value, ending):
        logging.getLogger("shop").warning("Writing to %s.", value)
        context.progress(1, 2, label)
        context.step(f"look up {label}", lambda: value)
        context.write(f"Dear {value},")
        context.save_cursor({"after": value})
        context.receive(label)
        if ending == "fails":
            context.step("refuse", refuse)
        if ending == "waits":
            context.sleep("rest", HOUR)
        return value

    @declare(
        name="planted.call",
        breaker=Breaker("hosts", by="host"),
        limits=Limit("calls", by="host", per_minute=100),
        unique_by=["host"],
        unique_for=HOUR,
        max_attempts=1,
    )
    def call(host):
        refuse()

    for ending in ("returns", "fails", "waits"):
        flow.enqueue(secret, ending).send(label, secret, key=label)
    call.enqueue(label)
    labels = {"unique_key": label, "group": label, "tags": [label], "meta": {"for": label}}
    echo.using(delay=HOUR, **labels).enqueue(secret)
    tasks.echo.enqueue(secret, to=secret)
    publish("paid", {"by": secret}, key=label, to="shelf")
    # The results of purged jobs are copied for the jobs that wait for them.
    batch = enqueue_batch(
        [noop.using(delay=HOUR).prepare()], name=label, on_success=noop.prepare()
    )
    parent = echo.using(batch=batch).enqueue(secret)
    noop.using(after=parent, delay=HOUR).enqueue()
    run_jobs(raise_errors=False)
    operations.purge([parent.id])


def plant_in_celery(secret):
    """Leave a finished task and an open chord."""
    from celery import chord

    from tests.celery.transport.tasks import add, app, keep

    register(app, registry, list(app.tasks))
    chord([add.s(secret, ""), add.s(secret, "").set(countdown=60)], keep.s(), app=app).delay()
    run_jobs(raise_errors=False)


def plant_as_operator(secret, label):
    """Write the records that belong to no job, and so have no retention period."""
    put_schedule(None, echo, name=label, cron="@yearly", arguments={"value": secret})
    operations.pause("letters", reason=label)
    operations.pause_job(collect.name, reason=label)
    operations.change_limit("calls", key=label, per_period=5, reason=label)
    ask(None, "cancel", ChosenJobs((2**40,)), reason=label, total=1)


def tables_with(conninfo, marker):
    """Return the tables whose dump has the marker, as text or as bytes."""
    tables = re.findall(r"^COPY \w+\.(\w+) (.*?)^\\\.$", dump(conninfo), re.M | re.S)
    return {
        re.sub(r"_(\d{8}|default)$", "", table)
        for table, rows in tables
        if marker in rows or marker.encode().hex() in rows
    }
