"""Chunks: the further jobs that a claimed one brings along."""

from __future__ import annotations

import pytest

from django_pgjobs import ChunkedJob
from django_pgjobs.definitions.definition import JobDefinition
from django_pgjobs.definitions.registry import Registry
from django_pgjobs.states import SUSPECT_AFTER
from django_pgjobs.worker.claim.chunks import Chunks
from tests import factories
from tests.factories import WORKER
from tests.store.calls import LEASE
from tests.worker.attempts import new_attempt
from tests.worker.turns import Turns


@pytest.fixture
def registry():
    def noop(jobs: list[ChunkedJob]) -> None: ...

    registry = Registry()
    registry.add(JobDefinition(name="tests.noop", function=noop, chunk=4))
    return registry


@pytest.fixture
def worker(connection, registry):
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


def test_a_suspected_poison_pill_brings_no_other_jobs(worker):
    suspect = factories.pending_job(losses=SUSPECT_AFTER, claims=SUSPECT_AFTER)
    factories.pending_job()

    assert begin(worker) == [suspect.id]


def calls_of(registry, jobs):
    """Return the positions of the jobs in each handler call, given the fields of each job."""
    attempts = [new_attempt(n, job_name="tests.noop", **fields) for n, fields in enumerate(jobs)]
    Chunks(registry, WORKER, LEASE).form(attempts)
    return [[one.job.id for one in first.chunk_members] for first in attempts if first.takes_slot]


def test_a_large_claim_is_split_into_chunks(registry):
    assert calls_of(registry, [{}] * 6) == [[0, 1, 2, 3], [4, 5]]


@pytest.mark.parametrize(
    "fields",
    [
        {"tenant_id": 7},
        {"queue_name": "other"},
        {"meta": '{"language": "de"}'},
        {"meta": '{"active_zone": "Asia/Tokyo"}'},
        {"meta": '{"data": {"site": 2}}'},
        {"losses": SUSPECT_AFTER},
    ],
    ids=str,
)
def test_only_jobs_of_one_kind_share_a_call(registry, fields):
    assert calls_of(registry, [{}, fields, {"meta": '{"tags": ["a"]}'}]) == [[0, 2], [1]]
