"""Chunks: one handler call for many jobs, each with its own outcome."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

import pytest

from django_pgjobs import Cancel, ChunkedJob, Limit, Retry, Snooze, signals
from django_pgjobs.exceptions import InvalidHandler, InvalidPayload, JobTimeout
from django_pgjobs.testing import advance, run_jobs

pytestmark = [pytest.mark.quick, pytest.mark.django_db]


@dataclass
class Page:
    """What the jobs of these tests are enqueued with."""

    number: int
    language: str = "en"


def numbers(jobs):
    return [job.arguments["number"] for job in jobs]


@pytest.fixture
def calls():
    """Return a list for the numbers that each call of a handler gets."""
    return []


@pytest.fixture
def index(declare, calls):
    """Return a job of which up to four run at once."""

    @declare(chunk=4, schema=Page)
    def index(jobs: list[ChunkedJob]) -> str:
        calls.append(numbers(jobs))
        return "indexed"

    return index


def test_jobs_of_one_kind_and_tenant_share_calls(declare, index, calls):
    @declare
    def other() -> None:
        pass

    for number in range(9):
        other.enqueue()
        index.enqueue(number)
    index.using(tenant=7).enqueue(100)

    runs = run_jobs()

    assert sorted(calls) == [[0, 1, 2, 3], [4, 5, 6, 7], [8], [100]]
    assert len(runs) == 19
    assert {run.result for run in runs if run.name == index.name} == {"indexed"}


def test_the_jobs_of_a_chunk_can_end_differently(declare):
    failure = ConnectionError("The index is full.")

    @declare(chunk=10)
    def index(jobs: list[ChunkedJob]) -> None:
        ways = [
            lambda job: job.complete({"pages": 3}),
            lambda job: job.end(Retry("Later.", delay=timedelta(hours=1))),
            lambda job: job.end(Snooze(timedelta(minutes=5))),
            lambda job: job.end(Cancel("Deleted.")),
            lambda job: job.end(failure),
            lambda job: None,
        ]
        for way, job in zip(ways, jobs, strict=True):
            way(job)

    for number in range(6):
        index.enqueue(number=number)

    runs = run_jobs(raise_errors=False)

    assert [(run.outcome.value, run.job.status) for run in runs] == [
        ("completed", "completed"),
        ("failed", "failed"),
        ("snoozed", "retryable"),
        ("cancelled", "cancelled"),
        ("failed", "failed"),
        ("completed", "completed"),
    ]
    assert (runs[0].result, runs[5].result) == ({"pages": 3}, None)
    assert runs[3].job.error_message == "Deleted."
    assert runs[4].error is failure


def test_an_error_ends_the_jobs_that_the_handler_has_not_ended(declare):
    @declare(chunk=10, max_attempts=2)
    async def index(jobs: list[ChunkedJob]) -> None:
        if jobs[0].attempt == 1:
            jobs[0].complete()
            # An error with a delay of its own doesn't split the chunk.
            raise Retry(delay="30s")

    for number in range(3):
        index.enqueue(number=number)

    first = run_jobs(raise_errors=False)
    advance("1m")
    second = run_jobs()

    assert [run.outcome.value for run in first] == ["completed", "failed", "failed"]
    assert [(run.outcome.value, run.attempt) for run in second] == [("completed", 2)] * 2


def test_a_timeout_applies_to_the_whole_call(declare):
    @declare(chunk=10, max_attempts=1, timeout=timedelta(milliseconds=50))
    def index(jobs: list[ChunkedJob]) -> None:
        while True:
            pass

    index.enqueue(number=1)
    index.enqueue(number=2)

    runs = run_jobs(raise_errors=False)

    assert [type(run.error) for run in runs] == [JobTimeout, JobTimeout]


def test_a_limit_counts_jobs_and_not_calls(declare, calls):
    @declare(chunk=4, schema=Page, limits=[Limit("index", concurrency=2)])
    def index(jobs: list[ChunkedJob]) -> None:
        calls.append(numbers(jobs))

    for number in range(4):
        index.enqueue(number)

    run_jobs()

    assert [len(call) for call in calls] == [2, 2]


def test_signals_are_sent_for_each_job(index):
    seen = []

    def note(context, **named):
        seen.append(context.id)

    with_signals = [signals.job_started, signals.job_finished]
    for signal in with_signals:
        signal.connect(note)
    try:
        jobs = [index.enqueue(number) for number in range(2)]
        run_jobs()
    finally:
        for signal in with_signals:
            signal.disconnect(note)

    assert seen == [job.id for job in jobs] * 2


def test_a_worker_that_dies_leaves_the_whole_chunk_to_another(index, calls):
    for number in range(2):
        index.enqueue(number)

    lost = run_jobs(crash_after="handler")
    runs = run_jobs()

    assert [run.outcome.value for run in lost] == ["lost", "lost"]
    assert [run.outcome.value for run in runs] == ["completed", "completed"]
    assert calls == [[0, 1], [0, 1]]


def test_the_schema_says_what_jobs_are_enqueued_with(index):
    with pytest.raises(InvalidPayload, match=r"'numbr'.*'number'"):
        index.enqueue(numbr=1)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"chunk": 1}, r"chunk .*\b2\b.*\b500\b.*\b1\b"),
        ({"chunk": 5, "atomic": True}, "chunk .*atomic"),
        ({"chunk": 5, "pool": "processes"}, "chunk .*pool='processes'"),
    ],
    ids=str,
)
def test_invalid_chunk_options_are_rejected(declare, options, problem):
    def index(jobs):
        pass

    with pytest.raises(InvalidHandler, match=problem):
        declare(**options)(index)


def test_a_handler_of_single_jobs_cannot_have_chunks(declare):
    def index(*, number: int) -> None:
        pass

    with pytest.raises(InvalidHandler, match="list of jobs"):
        declare(chunk=5)(index)


def test_a_job_can_only_end_by_an_exception(declare):
    @declare(chunk=5)
    def index(jobs: list[ChunkedJob]) -> None:
        jobs[0].end("Too late")

    index.enqueue()

    with pytest.raises(TypeError, match=r"end\(\).*'Too late'"):
        run_jobs()
