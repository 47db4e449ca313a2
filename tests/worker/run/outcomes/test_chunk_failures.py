"""A chunk that fails as a whole is split until only its bad job fails."""

from __future__ import annotations

from collections import Counter

import pytest
from django.core.exceptions import ValidationError

from django_pgjobs import Backoff, Retry, Snooze, enqueue_many
from django_pgjobs.exceptions import JobTimeout
from django_pgjobs.models import ActiveJob, Breaker, CompletedJob
from django_pgjobs.operations import redrive
from django_pgjobs.testing import advance, run_jobs
from tests.factories import BreakerFactory
from tests.fixtures.workers import wait_until
from tests.worker.in_process import heard, worker

__all__ = ["heard", "worker"]

pytestmark = pytest.mark.django_db

ALL = range(20)
SAMPLES = [0, 10, 19]


class Index:
    """A bulk service, which refuses a whole call that has a bad item."""

    def __init__(self):
        self.bad = {7}
        self.error = OSError
        self.calls = []
        self.accepted = []

    def add(self, jobs):
        items = [job.arguments["item"] for job in jobs]
        self.calls.append(items)
        if self.bad.intersection(items):
            raise self.error("refused")
        self.accepted += items


@pytest.fixture
def index():
    return Index()


@pytest.fixture
def enqueue(declare, index):
    def add(jobs):
        index.add(jobs)

    def enqueue(handler=add, items=ALL, **options):
        job = declare(handler, **{"chunk": 100, "max_attempts": 2, **options})
        return enqueue_many(job.prepare(item=item) for item in items)

    return enqueue


def work(rounds=8):
    for _ in range(rounds):
        run_jobs(raise_errors=False)
        if not ActiveJob.objects.exists():
            return
        advance("1 hour")


def dead():
    return {job.payload["item"] for job in CompletedJob.objects.filter(status="dead")}


@pytest.mark.quick
@pytest.mark.parametrize(("error", "attempts"), [(OSError, 2), (ValidationError, 1)])
def test_one_bad_item_in_a_hundred_leaves_one_dead_job(enqueue, index, heard, error, attempts):
    index.error = error
    enqueue(items=range(100))

    work()

    assert dead() == {7}
    assert sorted(index.accepted) == [item for item in range(100) if item != 7]
    assert len(index.calls) <= 20
    assert index.calls.count([7]) == attempts
    assert Counter(signal for signal, *_ in heard)["failed"] == attempts
    assert {job.attempt for job in CompletedJob.objects.filter(status="completed")} == {1}


@pytest.mark.parametrize(
    ("bad", "error"),
    [
        ({0}, OSError),
        ({0, 1, 2, 10}, OSError),
        ({7}, JobTimeout),
        ({7}, Retry),
        ({*SAMPLES}, ValidationError),
    ],
)
@pytest.mark.exhaustive
def test_only_the_bad_items_die(enqueue, index, bad, error):
    index.bad = bad
    index.error = error
    enqueue()

    work()

    assert dead() == bad
    assert set(index.accepted) == set(ALL) - bad


def test_an_async_handlers_chunk_is_split(enqueue, index):
    async def add(jobs):
        index.add(jobs)

    enqueue(add, items=[6, 7])
    work()

    assert (dead(), index.accepted) == ({7}, [6])


def test_a_split_needs_a_second_attempt(enqueue, index):
    index.error = ValidationError
    enqueue(max_attempts=1)

    work()

    assert index.calls == [list(ALL)]
    assert {job.error_class for job in CompletedJob.objects.all()} == {
        "django.core.exceptions.ValidationError"
    }


def test_the_outcomes_that_the_handler_has_set_stay_final(enqueue, index):
    def add(jobs):
        if len(jobs) == len(ALL):
            jobs[0].complete()
            jobs[1].end(ValidationError("refused"))
        index.add(jobs)

    enqueue(add)
    work()

    assert 1 in dead()
    assert not [call for call in index.calls[1:] if {0, 1}.intersection(call)]


def test_a_retry_with_a_delay_is_not_split(enqueue, index):
    index.error = lambda text: Retry(text, delay=60)
    enqueue()

    work()

    assert index.calls == [list(ALL)] * 2


def test_a_declared_backoff_delays_the_next_call(enqueue, index):
    enqueue(backoff="30 minutes")

    run_jobs(raise_errors=False)

    assert index.calls == [list(ALL)]


def test_an_outage_costs_four_calls_for_each_attempt(enqueue, index):
    index.bad = set(ALL)
    enqueue(max_attempts=3)

    work()

    assert dead() == set(ALL)
    assert Counter(map(len, index.calls)) == {20: 1, 17: 3, 1: 9}


@pytest.mark.exhaustive
def test_a_bad_item_is_found_after_an_outage(enqueue, index):
    index.bad = set(ALL)
    enqueue(max_attempts=5)
    work(2)

    index.bad = {7}
    work()

    assert dead() == {7}


@pytest.mark.exhaustive
def test_the_rest_waits_for_its_samples_but_not_forever(enqueue, index):
    handles = enqueue()
    with pytest.raises(OSError, match="refused"):
        run_jobs()
    samples = ActiveJob.objects.filter(pk__in=[handles[item].id for item in SAMPLES])
    samples.update(status="retryable", scheduled_at="2200-01-01T00:00Z")

    work(15)

    assert [len(call) for call in index.calls] == [20] + [17] * (10 + 2)


@pytest.mark.parametrize(("bad", "state"), [({7}, "closed"), (set(ALL), "open")])
def test_an_outage_opens_the_breaker_but_a_bad_item_does_not(enqueue, index, bad, state):
    index.bad = bad
    enqueue(breaker="index", max_attempts=5)

    work(2)

    assert Breaker.objects.get(name="index").state == state


def test_probes_that_fail_as_a_chunk_open_their_breaker_again(enqueue):
    enqueue(breaker="index", items=[6, 7])
    BreakerFactory(name="index", state="half_open")
    ActiveJob.objects.update(is_probe=True)

    run_jobs(raise_errors=False)

    assert Breaker.objects.get(name="index").state == "open"


def test_redriven_jobs_share_a_call_again(enqueue, index):
    index.bad = {6, 7}
    handles = enqueue(items=[6, 7])
    work()

    redrive([handle.id for handle in handles])
    index.bad = set()
    work()

    assert index.calls[-1] == [6, 7]


def test_snoozed_jobs_share_a_call_again(enqueue, index):
    index.bad = {6, 7}
    enqueue(items=[6, 7])
    work(1)

    index.error = lambda text: Snooze(60)
    work(2)

    assert sorted(index.calls[-1]) == [6, 7]


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_a_worker_retries_the_rest_together_despite_a_random_backoff(
    worker,
    enqueue,
    index,
):
    index.bad = set(ALL)
    enqueue(backoff=Backoff(base="300 days", cap="300 days"))
    failed = ActiveJob.objects.filter(status="failed")

    with worker():
        wait_until(lambda: failed.count() == len(ALL), "every job has used an attempt")

    assert len({job.scheduled_at for job in failed}) <= 2 * len(index.calls)
