"""Chunks: the further jobs that a claimed one brings along."""

from __future__ import annotations

import pytest

from django_pgjobs import ChunkedJob
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.worker.claim.chunks import Chunks
from tests import factories
from tests.store.calls import LEASE
from tests.worker.turns import Turns


@pytest.fixture
def worker(connection):
    def noop(jobs: list[ChunkedJob]) -> None: ...

    registry = Registry()
    registry.add(JobDefinition(name="tests.noop", function=noop, chunk=4))
    return Turns(connection, registry)


def begin(worker):
    """Claim a job and its chunk; return those that start."""
    chunks = Chunks(worker.registry, worker.name, LEASE)
    jobs = worker.claims.claim(worker.connection, 1)
    jobs += chunks.fill(worker.connection, jobs)
    return [job.id for job in worker.admission.admit(worker.connection, jobs)]


def test_more_jobs_are_claimed_until_a_chunk_is_full(worker):
    jobs = factories.pending_jobs(6)

    assert begin(worker) == [job.id for job in jobs[:4]]


def test_the_most_urgent_jobs_fill_a_chunk(worker):
    factories.pending_jobs(3)
    urgent = factories.pending_jobs(4, priority=5)

    assert begin(worker) == [job.id for job in urgent]


def test_a_probe_runs_without_the_jobs_that_its_breaker_blocks(worker):
    factories.BreakerFactory(state="half_open")
    probe = factories.pending_job(is_probe=True)
    factories.pending_jobs(3)

    assert begin(worker) == [probe.id]
