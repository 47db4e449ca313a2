"""A handler is force stopped once, however many causes there are."""

from __future__ import annotations

from threading import Event

import pytest

from django_pgjobs.worker.attempts import Attempt, context_of
from django_pgjobs.worker.pools.force_stops import ForceStops
from django_pgjobs.worker.pools.threads import ThreadPool
from tests.app.jobs import noop
from tests.store import calls


@pytest.fixture
def attempt(connection):
    noop.enqueue()
    (job,) = calls.claim_jobs(connection).jobs
    return Attempt(job, context_of(job, "worker-a", Event()), "threads")


def test_a_stop_that_arrives_during_another_does_nothing(attempt):
    endings, stopped = [], []

    def finish(one, ending):
        endings.append(ending)
        if len(endings) == 1:
            stops.stop(attempt)

    stops = ForceStops({"threads": ThreadPool(1, print)}, finish, stopped.append)

    stops.stop(attempt)

    assert (len(endings), stopped) == (1, [attempt])
