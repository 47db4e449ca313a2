"""Recent work locks as many partitions after 90 days as on the first day.

PostgreSQL locks each partition that it plans, so the locks stand for the CPU time. Add every new
request path to ``request_paths``, and every new handler path to ``handler_paths``.
"""

from __future__ import annotations

import dataclasses
import threading
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace

import django
import pytest
from django.core.mail import send_mail
from django.core.mail.backends.locmem import EmailBackend
from django.db import connection as site
from django.db import transaction
from django.test import TestCase

from django_pgjobs import (
    Breaker,
    Cancel,
    EnqueueOptions,
    JobContext,
    Limit,
    Snooze,
    enqueue_batch,
    enqueue_many,
    get_job,
    get_jobs,
)
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.mail.delivery import Unanswered
from django_pgjobs.maintenance.stager import Stager
from django_pgjobs.maintenance.unblocking.gate_changes import GateWatcher
from django_pgjobs.maintenance.unblocking.steps import Resumer, WaitSweeper
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.outbox import new_event
from django_pgjobs.schema.mail_names import EMAIL_JOB
from django_pgjobs.store.maintenance.partitions import PARTITIONED, create_partition
from django_pgjobs.testing import run_jobs
from django_pgjobs.views import output_url, progress_url
from django_pgjobs.worker.worker import Worker, WorkerOptions
from tests import factories
from tests.app import tasks
from tests.fixtures.workers import wait_until
from tests.outbox.targets import SHELF

pytestmark = pytest.mark.slow

HOUR = timedelta(hours=1)
LOCKED = r"""
    SELECT count(DISTINCT oid) FROM pg_locks JOIN pg_class ON oid = relation
    WHERE pid = pg_backend_pid() AND relkind = 'r' AND relispartition
"""
BLOCKED = "SELECT left(query, 200) FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"


class ReadTimeout(Exception):
    """What an HTTP client raises if the provider doesn't answer."""


class Provider(EmailBackend):
    def send_messages(self, messages):
        if messages[0].subject == "Unanswered":
            raise ReadTimeout
        return len(messages)


def add_days(connection, ages):
    """Create the partitions of some days, and return their names."""
    days = [datetime.now(UTC).date() - timedelta(age) for age in ages]
    for day in days:
        for table in PARTITIONED:
            create_partition(connection, table=table, day=day, lock_timeout=timedelta(0))
    return [f"{table}_{day:%Y%m%d}" for day in days for table in PARTITIONED]


@pytest.fixture(autouse=True)
def _site(settings):
    queued = "django_pgjobs.mail.EmailBackend"
    provider = f"{__name__}.Provider"
    if django.VERSION >= (6, 1):
        settings.MAILERS = {
            "default": {"BACKEND": queued, "OPTIONS": {"using": "real"}},
            "real": {"BACKEND": provider},
        }
    else:
        settings.EMAIL_BACKEND = queued
    settings.PGJOBS = {
        "BACKOFF_BASE": timedelta(0),
        "EMAIL_BACKEND": provider,
        "OUTBOX": {"shelf": {"BACKEND": SHELF}},
    }


@pytest.fixture
def jobs(declare):
    def succeed(number=0):
        return number

    def fail(number=0):
        raise ValueError(number)

    options = {
        "plain": {},
        "atomic": {"atomic": True},
        "unique": {"unique_by": ["number"], "unique_for": HOUR},
        "renamed": {"unique_by": ["number"], "unique_for": HOUR, "former_names": ["former"]},
        "debounced": {"unique_by": ["number"], "debounce": timedelta(milliseconds=1)},
        "limited": {"limits": [Limit("cost", concurrency=1)]},
        "guarded": {"breaker": Breaker("cost")},
    }
    found = {name: declare(name=name, **given)(succeed) for name, given in options.items()}
    failing = declare(name="failing", max_attempts=2, on_failure=found["plain"])(fail)
    return SimpleNamespace(failing=failing, **found)


def mail(subject):
    send_mail(subject, "Hello", "shop@example.com", ["ada@example.com"])


def enqueue_paths(jobs, parents):
    """Return each way to enqueue, by name."""
    plain = jobs.plain
    options = [
        {"queue": "mail", "priority": 1, "max_attempts": 2, "tenant": 7},
        {"tags": ["a"], "meta": {"a": 1}, "expires": HOUR, "allow_rerun": True},
        {"delay": timedelta(milliseconds=1)},
        {"at": datetime.now(UTC)},
        {"group": "a"},
        {"unique_key": "a"},
        {"unique_key": "b", "replace": True, "if_started": "skip"},
        {"unique_key": "c", "replace": True, "if_missing": "skip"},
        {"unique_key": "d", "replace": True},
    ]
    options += [{name: parents} for name in ("after", "after_ended", "after_failed")]
    options.append({"after": parents[0]})
    # An idempotency key is the unique key of a job with unique_for.
    covered = {"batch", "idempotency_key"}.union(*options)
    assert covered == {field.name for field in dataclasses.fields(EnqueueOptions)}

    def twice(job):
        job.enqueue(1)
        job.enqueue(1)

    def add_to_batch(size):
        batch = enqueue_batch([plain.prepare(number) for number in range(size)])
        plain.using(batch=batch).enqueue(9)

    return {
        **{str(given): partial(twice, plain.using(**given)) for given in options},
        **{name: partial(twice, job) for name, job in vars(jobs).items()},
        "bulk": lambda: enqueue_many(job.prepare(2) for job in vars(jobs).values()),
        "batch": lambda: enqueue_batch(
            [plain.prepare(3), jobs.failing.prepare(3), jobs.unique.prepare(1)],
            on_success=plain.prepare(4),
            on_failure=plain.prepare(5),
        ),
        "add to a batch": partial(add_to_batch, 2),
        "add to an empty batch": partial(add_to_batch, 0),
        "task": lambda: tasks.echo.enqueue(1, 2).refresh(),
        "mail": partial(mail, "Welcome"),
        "outbox": lambda: enqueue_many([new_event("orders.placed", {}, to="shelf")]),
    }


def request_paths(jobs, client):
    """Create jobs and batches in every state, and return what a request may do, by name."""
    plain = jobs.plain
    handles = {"completed": jobs.unique.enqueue(1), "dead": get_job(factories.dead_job().id)}
    handles["cancelled"] = plain.using(after=handles["dead"]).enqueue()
    batches = {"finished": enqueue_batch([plain.prepare()])}
    task = tasks.echo.enqueue(1, 2)
    run_jobs()
    assert [get_job(handle.id).status for handle in handles.values()] == list(handles)
    batches["open"] = enqueue_batch([plain.prepare()], on_success=plain.prepare())
    handles["member"] = get_job(ActiveJob.objects.get(batch_id=batches["open"].id).id)
    handles["pending"] = plain.enqueue()
    handles["running"] = get_job(factories.running_job().id)
    handles["retrying"] = get_job(factories.failed_job(created_at=datetime.now(UTC) - HOUR).id)

    def fetch(url):
        assert client.get(url).status_code == 200

    actions = {
        "read": lambda job: (job.refresh(), job.status, job.error, job.progress),
        "read the steps of": lambda job: (job.steps(), job.current_wait()),
        "read the attempts of": lambda job: ActiveJob.objects.history_of(job.id),
        "poll": lambda job: fetch(progress_url(job)),
        "poll the output of": lambda job: fetch(output_url(job)),
        "signal": lambda job: job.send("approval"),
        "cancel": lambda job: job.cancel(children=True),
    }
    paths = enqueue_paths(jobs, [*handles.values(), *batches.values()])
    for state, handle in handles.items():
        for name, action in actions.items():
            paths[f"{name} a {state} job"] = partial(action, handle)
    for state, batch in batches.items():
        paths[f"poll a {state} batch"] = partial(fetch, progress_url(batch))
    paths["result"] = lambda: get_job(handles["completed"].id).result
    paths["wait"] = lambda: get_job(handles["completed"].id).wait(0)
    paths["get_jobs"] = lambda: get_jobs([handle.id for handle in handles.values()])
    paths["task result"] = task.refresh
    return paths


def handler_paths(jobs, declare):
    """Enqueue jobs that use all that a handler can do. Return those that must succeed."""

    @declare(name="workflow")
    def workflow(context: JobContext):
        context.progress(1, 2)
        context.write("Working")
        context.save_cursor(context.cursor or 1)
        context.step("plain", lambda: 1)
        child = context.step("child", lambda: jobs.plain.enqueue(6).id, atomic=True)
        context.wait_for_job("child ended", child)
        batch = context.step("batch", lambda: enqueue_batch([member.prepare()]).id, atomic=True)
        assert len(context.wait_for_batch("batch ended", batch)) == 2
        context.sleep("pause", timedelta(milliseconds=1))
        context.receive("approval")

    @declare(name="member")
    def member(context: JobContext):
        jobs.plain.using(batch=context.batch).enqueue(7)

    @declare(name="callback")
    def callback(context: JobContext):
        assert context.parents

    @declare(name="repeating", unique_by=[])
    def repeating(times):
        if times:
            repeating.enqueue(times - 1)

    endings = [Cancel("Enough."), Snooze(timedelta(milliseconds=1))]

    @declare(name="hesitant")
    def hesitant():
        raise endings.pop()

    started = workflow.enqueue()
    started.send("approval")
    batch = enqueue_batch([member.prepare()])
    parents = [batch, jobs.failing.using(expires=HOUR).enqueue(), hesitant.enqueue()]
    for path in enqueue_paths(jobs, parents).values():
        path()
    jobs.debounced.using(group="a").enqueue(8)
    mail("Unanswered")
    return [started, repeating.enqueue(1), callback.using(after_ended=parents).enqueue()]


def count_locked(path):
    with transaction.atomic(), site.cursor() as cursor:
        cursor.execute("SET LOCAL lock_timeout = '1s'")
        with TestCase.captureOnCommitCallbacks(execute=True):
            path()
        cursor.execute(LOCKED)
        (count,) = cursor.fetchone()
        transaction.set_rollback(True)
    return count


@contextmanager
def running_worker():
    options = WorkerOptions(
        queues=None, is_strict=False, concurrency=2, async_concurrency=2, settings=get_settings()
    )
    worker = Worker(options, registry)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield
    finally:
        worker.stop()
        thread.join()


@pytest.mark.exhaustive
def test_requests_lock_no_more_partitions_after_90_days(connection, jobs, client):
    add_days(connection, [0, 1])
    paths = request_paths(jobs, client)
    at_first = {name: count_locked(path) for name, path in paths.items()}

    old = add_days(connection, range(2, 90))
    with connection.transaction():
        # A search that releases its locks would escape the count. This makes it fail.
        connection.execute(f"LOCK {', '.join(old[-2:])}")
        later = {name: count_locked(path) for name, path in paths.items()}

    assert [name for name in paths if later[name] > at_first[name]] == []
    assert count_locked(CompletedJob.objects.count) > 90


def test_a_worker_and_its_handlers_lock_no_old_partition(connection, connect, jobs, declare):
    """Their transactions are too short to count locks in, so any such lock has to wait."""
    old = add_days(connection, [2, 30, 89])
    holder = connect()
    connection.execute("SET lock_timeout = '10s'")

    def is_done():
        for service in (GateWatcher(), Resumer(), WaitSweeper(), Stager()):
            service.run_once(connection, batch_size=100)
        assert connection.execute(BLOCKED, [holder.info.backend_pid]).fetchall() == []
        # The third copy of the unanswered email is due in half an hour.
        return not ActiveJob.objects.exclude(
            job_name=EMAIL_JOB, status="failed", claims=2
        ).exists()

    with running_worker(), holder.transaction():
        # A worker checks the sequences against the whole history when it starts.
        assert jobs.plain.enqueue().wait(60)
        with transaction.atomic():
            handles = handler_paths(jobs, declare)
            holder.execute(f"LOCK {', '.join(old)} NOWAIT")
        wait_until(is_done, "all jobs have run")

    assert {get_job(handle.id).status for handle in handles} == {"completed"}
    assert JobAttempt.objects.filter(error_class__endswith=Unanswered.__name__).count() == 2
