"""The round trips of jobs and handoffs, counted on the wire."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from datetime import timedelta
from functools import partial

import pytest
from django.contrib.auth.models import Group
from django.db import connections
from psycopg.errors import LockNotAvailable

from benchmarks.distance.proxy import Distance
from django_pgjobs import Limit
from django_pgjobs.conf import get_settings
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.store.connections.sessions import Session, SessionOptions
from django_pgjobs.worker.claim import by_name
from django_pgjobs.worker.run.atomic import run_atomically
from tests.app.jobs import noop
from tests.fixtures.database import url_of
from tests.worker.options import worker_options
from tests.worker.stepped import stepped_worker
from tests.worker.turns import registry_of

__all__ = ["stepped_worker"]


@pytest.fixture
def distance(connection, monkeypatch):
    """Connect through a proxy that counts round trips."""
    wrapper = connections["default"]
    with Distance(url_of(connection), 0.001) as distance, monkeypatch.context() as patch:
        wrapper.close()
        patch.setitem(wrapper.settings_dict, "PORT", distance.port)
        yield distance
        wrapper.close()


@pytest.fixture
def new_worker(distance, stepped_worker, monkeypatch):
    """Return a function that makes a worker for which a round trip takes ``latency`` seconds."""
    # Don't count the search for other job names. Its tests are in test_by_name.py.
    monkeypatch.setattr(by_name, "SEARCH_EVERY", 3600.0)

    def new_worker(latency=0.0, *, is_strict=False, **job):
        options = worker_options(
            queues=dict.fromkeys(["first", "second", "default"], 1),
            is_strict=is_strict,
            concurrency=10,
            settings=replace(get_settings(), poll_interval=timedelta(seconds=1)),
        )
        monkeypatch.setattr(Session, "round_trip", latency)
        return stepped_worker(options, registry_of(**job))

    return new_worker


def trips_of(distance, call, *, after=0):
    """Count the round trips of a call, after some that connect and prepare statements."""
    for _ in range(after):
        call()
    before = len(distance.trips)
    call()
    return len(distance.trips) - before


def enqueue(*, is_chain=False, **using):
    last = noop.using(**using).enqueue()
    for _ in range(7):
        last = noop.using(**using, **({"after": last} if is_chain else {})).enqueue()


@pytest.mark.parametrize(
    ("using", "job"),
    [
        ({"is_chain": True}, {}),
        ({"group": "one"}, {}),
        ({}, {"limits": (Limit("one", concurrency=1),)}),
    ],
    ids=["chain", "group", "limit"],
)
def test_the_next_job_starts_after_one_round_trip(distance, new_worker, monkeypatch, using, job):
    enqueue(**using)
    worker, trips = new_worker(**job), []
    for _ in range(5):
        (attempt,) = worker.claim(steps=3)
        worker.finish(attempt, seconds=None)
    (attempt,) = worker.claim(steps=3)
    # The claimer's thread would take its step as soon as it is woken.
    monkeypatch.setattr(worker.database_worker.in_flight, "wake_claimer", worker.claim)
    monkeypatch.setattr(
        worker._capacity, "note_claim_time", lambda *_, **__: trips.append(len(distance.trips))
    )
    before = len(distance.trips)

    worker.finish(attempt, seconds=None)

    assert (trips, len(worker.calls)) == ([before + 1], 7)


def test_an_atomic_job_with_one_query_takes_four_round_trips(distance, new_worker, monkeypatch):
    """BEGIN, the query, the record and COMMIT. The finisher adds none."""
    noop.enqueue()
    monkeypatch.setattr(connections["default"], "pgjobs_is_watched", True, raising=False)
    worker = new_worker()
    (attempt,) = worker.claim()
    assert worker.database_worker.finisher._session.connection

    def run():
        outcome = run_atomically(attempt, Group.objects.count)
        worker.finish(attempt, outcome)

    assert trips_of(distance, run) == 4
    assert CompletedJob.objects.get().result == 0


def test_an_atomic_step_with_one_query_takes_five_round_trips(distance, new_worker, monkeypatch):
    """Its start, BEGIN, the query, its record and COMMIT."""
    noop.enqueue()
    monkeypatch.setattr(connections["default"], "pgjobs_is_watched", True, raising=False)
    (attempt,) = new_worker().claim()
    attempt.context._reruns.has_key = False
    attempt.context.step("connect", int)

    step = partial(attempt.context.step, "count", Group.objects.count, atomic=True)

    assert trips_of(distance, step) == 5


def test_the_next_job_is_pending_before_the_slot_is_free(new_worker, monkeypatch):
    enqueue(group="one")
    worker, pending = new_worker(), []
    remove = worker.database_worker.in_flight.remove

    def look_and_remove(attempts):
        pending.append(ActiveJob.objects.filter(status="pending").count())
        remove(attempts)

    monkeypatch.setattr(worker.database_worker.in_flight, "remove", look_and_remove)
    worker.run_job()

    assert pending == [1]


def test_a_failure_to_unblock_still_frees_the_slot(new_worker, connection):
    enqueue(group="one")
    worker = new_worker()
    (attempt,) = worker.claim()

    with connection.transaction():
        connection.execute("LOCK job_places IN SHARE MODE")
        with pytest.raises(LockNotAvailable):
            worker.finish(attempt)

    assert (CompletedJob.objects.count(), len(worker.database_worker.in_flight)) == (1, 0)


@pytest.mark.parametrize(
    ("options", "seconds", "checks"),
    [
        ({"latency": 0.001}, 0.2, 3),
        ({"latency": 0.04}, 0.9, 0),
        ({"latency": 0.04, "is_strict": True}, 0.2, 2),
        ({"latency": 0.5}, 1.1, 3),
    ],
    ids=["near", "far", "far and strict", "after the poll interval"],
)
def test_a_distant_worker_checks_for_other_jobs_less_often(
    distance, new_worker, options, seconds, checks
):
    """The checks are a claim for each of the two empty queues, and one run of staging."""
    worker = new_worker(**options)

    def trips_after(seconds):
        worker.clock.now += seconds
        noop.enqueue()
        return trips_of(distance, worker.run_job)

    for _ in range(3):
        trips_after(2)

    assert trips_after(seconds) - trips_after(0) == checks


def test_a_distant_worker_stages_a_job_that_it_knows_to_be_due(new_worker):
    worker = new_worker(latency=0.04)
    stager = worker.database_worker.claimer.poller
    noop.using(delay=timedelta(hours=1)).enqueue()
    due = ActiveJob.objects.get().scheduled_at
    stager.stage(due - timedelta(seconds=0.2))

    worker.clock.now += 0.3
    stager.stage_if_due(due)

    assert ActiveJob.objects.get().status == "pending"


def test_a_distant_claimer_waits_for_a_handoff_instead_of_polling(new_worker):
    enqueue(is_chain=True)
    worker = new_worker(latency=0.04)
    worker.run_job()

    (_,) = worker.claim()

    assert worker.waits[-1] == 8 * 0.04


@pytest.mark.parametrize("keeps_state", [True, False])
def test_a_session_knows_its_latency(distance, keeps_state):
    with closing(Session("default", "test", SessionOptions(keeps_state=keeps_state))) as session:
        session.connection.execute("SELECT 1")
        latency = session.round_trip
        session.connection.execute("SELECT pg_sleep(0.02)")

        assert 0.001 <= session.round_trip <= latency
