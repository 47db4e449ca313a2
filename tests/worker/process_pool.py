"""A process pool without a worker."""

from __future__ import annotations

from datetime import timedelta
from random import Random

from django_pgjobs import JobContext
from django_pgjobs.definitions.pools import PROCESSES
from django_pgjobs.definitions.registry import registry
from django_pgjobs.store.claim.claiming import ClaimedJob
from django_pgjobs.store.finish.finishing import EndedJob
from django_pgjobs.worker.attempts import Attempt
from django_pgjobs.worker.capacity import RunTime
from django_pgjobs.worker.pools.process_runner import ProcessOptions
from django_pgjobs.worker.pools.processes import ProcessPool
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch

GRACE = timedelta(minutes=20)
OPTIONS = ProcessOptions(worker_id="worker-a", grace=GRACE, max_jobs=None, max_memory=None)


class RecordingPool(ProcessPool):
    def submit(self, attempts):
        for attempt in attempts:
            attempt.record = self._record
        super().submit(attempts)

    def _record(self, attempt, outcome):
        if attempt.report:
            attempt.report(EndedJob(attempt.job.id, "failed", None, outcome.outcome))
        self.record(attempt, outcome)


def make_pool(finish):
    watch = DeadlineWatch()
    pool = RecordingPool(
        1,
        options=ProcessOptions(
            worker_id="worker-a", grace=timedelta(seconds=1), max_jobs=None, max_memory=None
        ),
        registry=registry,
        run_time=RunTime(),
        watch=watch,
        random=Random(1),
    )
    pool.watch, pool.record = watch, finish
    return pool


def attempt_of(definition, payload, *, number=1, losses=0):
    job = ClaimedJob(
        id=number,
        job_name=definition.name,
        tenant_id=0,
        queue_name="apart",
        priority=0,
        claim_order=0,
        fence_token=100 + number,
        attempt=1,
        max_attempts=3,
        claims=1,
        payload=payload,
        payload_version=1,
        meta=None,
        losses=losses,
    )
    context = JobContext(id=number, name=definition.name)
    return Attempt(job, context, PROCESSES)
