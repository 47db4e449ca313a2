"""An attempt that other sessions interfere with."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from django.contrib.auth.models import Group
from django.db import transaction

from django_pgjobs import JobContext
from django_pgjobs.definitions.pools import THREADS
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import (
    UnsuccessfulEnding,
    end_attempts,
    renew_leases,
    report_progress,
)
from django_pgjobs.store.maintenance.upkeep import reap_leases
from django_pgjobs.store.operations.administer import cancel_jobs
from django_pgjobs.worker.attempts import Attempt
from django_pgjobs.worker.run.atomic import run_atomically
from tests.worker.claims import claimer
from tests.worker.slots import query

WORKER = {"worker_id": "worker-a"}
BACKOFF = {"backoff_base": timedelta(0), "backoff_cap": timedelta(0)}


class Running:
    """An attempt, and what other sessions can do to it."""

    def __init__(self, connection):
        self.connection = connection
        (job,) = claimer().claim(connection, 1)
        self.context = JobContext(
            **WORKER,
            id=job.id,
            name=job.job_name,
            attempt=job.attempt,
            max_attempts=3,
            claims=job.claims,
            _fence_token=job.fence_token,
        )
        self.attempt = Attempt(job, self.context, THREADS)
        self.key = self.attempt.key

    def beat(self):
        renew_leases(self.connection, [self.key], lease=timedelta(hours=1), **WORKER)

    def progress(self):
        assert report_progress(self.connection, {self.key: '{"current": 1}'}, **WORKER)

    def cancel(self):
        assert cancel_jobs(self.connection, [self.context.id], reason="No")

    def reap(self):
        tomorrow = datetime.now(UTC) + timedelta(days=1)
        reap_leases(self.connection, limit=1, now=tomorrow, **BACKOFF)

    def release(self):
        ending = UnsuccessfulEnding(
            id=self.key[0], fence_token=self.key[1], outcome=Outcome.RELEASED
        )
        end_attempts(self.connection, [ending], **WORKER, **BACKOFF)

    def skew(self):
        """Commit a transaction that can't be serialized with ``work``."""
        Group.objects.count()
        self.connection.execute(
            "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM auth_group; "
            "INSERT INTO auth_group (name) VALUES ('other'); COMMIT"
        )

    def work(self, *events):
        Group.objects.create(name="effect")
        level = query("SHOW transaction_isolation")
        for event in events:
            getattr(self, event)()
        return level

    def job(self, *events):
        return run_atomically(self.attempt, lambda: self.work(*events))

    def step(self, *events):
        return self.context.step("pay", lambda: self.work(*events), atomic=True)

    def checkpoint(self, *events):
        with transaction.atomic():
            self.context.save_cursor(self.work(*events))
        return self.context.cursor


def effects():
    return Group.objects.filter(name="effect").count()
