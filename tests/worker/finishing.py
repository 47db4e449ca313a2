"""Write outcomes through a finisher."""

from __future__ import annotations

import threading
from datetime import timedelta
from random import Random
from types import SimpleNamespace

from django_pgjobs.definitions.registry import Registry
from django_pgjobs.states import Outcome
from django_pgjobs.store.connections.sessions import Session
from django_pgjobs.store.finish.finishing import UnsuccessfulEnding
from django_pgjobs.worker.attempts import Attempt, build_context
from django_pgjobs.worker.finish.finisher import Finisher, split_batch
from django_pgjobs.worker.finish.measurements import Measurements
from django_pgjobs.worker.finish.outcome_counter import OutcomeCounter
from django_pgjobs.worker.unblocker import Unblocker
from tests.factories import WORKER
from tests.store.calls import claim_jobs

#: For a finisher without a claimer.
NO_HANDOFFS = SimpleNamespace(
    is_expected=lambda ended: False, note_end=lambda ended, queues: bool(queues)
)


def new_finisher(in_flight, session):
    return Finisher(
        session=session,
        worker_id=WORKER,
        in_flight=in_flight,
        backoff_base=timedelta(seconds=1),
        backoff_cap=timedelta(seconds=1),
        random=Random(1),
        outcome_counter=OutcomeCounter(Registry(), WORKER),
        measurements=Measurements(),
        unblocker=Unblocker(lambda queue: 0, listen=False),
        handoffs=NO_HANDOFFS,
    )


def write(in_flight, ended):
    """Write outcomes, all in one batch."""
    finisher = new_finisher(in_flight, Session("default", "pgjobs test"))
    for attempt, outcome in ended:
        finisher.submit(attempt, outcome)
    finisher.start()
    finisher.stop(timeout=60)


def split(outcomes):
    """Return the ids of jobs in each part of a batch."""
    batch = [(SimpleNamespace(job=SimpleNamespace(id=job_id)), one) for job_id, one in outcomes]
    return [[attempt.job.id for attempt, _ in part] for part in split_batch(batch)]


def claim(connection):
    """Return an attempt that has just been claimed."""
    (job,) = claim_jobs(connection).jobs
    return Attempt(job, build_context(job, WORKER, threading.Event()), "threads")


def ending_of(attempt, outcome=Outcome.FAILED, **values):
    job_id, token = attempt.key
    return UnsuccessfulEnding(id=job_id, fence_token=token, outcome=outcome, **values)
