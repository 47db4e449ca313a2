"""Which handlers a worker stops when it can't reach its database, and when it exits."""

from __future__ import annotations

from datetime import timedelta
from time import monotonic

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs import Limit
from django_pgjobs.commands import schedule_command
from django_pgjobs.conf.default_settings import PgJobsSettings
from django_pgjobs.store.finish.finishing import Success
from django_pgjobs.worker.attempts import Phase
from django_pgjobs.worker.isolation import ExclusiveHandlers
from django_pgjobs.worker.run.stopping.halts import Haltable
from django_pgjobs.worker.worker import Worker
from tests.app.jobs import noop
from tests.worker.attempts import chunk_of, new_attempt, plain
from tests.worker.options import worker_options
from tests.worker.registries import registry_of

pytestmark = pytest.mark.quick

LEASE, INTERVAL, TOLERANCE = 45, 15, 300


class Outage:
    """A worker whose threads aren't started, and whose heartbeat fails."""

    def __init__(self, **options):
        self.worker = Worker(worker_options(), registry_of(plain, **options))
        (self.database_worker,) = self.worker._database_workers

    def claim(self, **fields):
        (attempt,) = self.database_worker._build_attempts(
            [new_attempt(job_name="plain", **fields).job]
        )
        self.database_worker.in_flight.add([attempt])
        return attempt

    def last(self, seconds):
        """Fail a beat, this long after the last renewal and after the claims so far."""
        self.database_worker.heartbeat._renewed_at = monotonic() - seconds
        for attempt in self.database_worker.in_flight.all():
            attempt.claimed_at = monotonic() - seconds
        self.database_worker.heartbeat._after_error()


@pytest.fixture(autouse=True)
def _tolerant(settings):
    settings.PGJOBS = {"OUTAGE_TOLERANCE": TOLERANCE}


@pytest.mark.parametrize(
    ("tolerance", "seconds", "stops"),
    [
        (None, LEASE - 5, False),
        (None, LEASE + 1, True),
        (1, LEASE - 5, False),
        (1, LEASE + 1, True),
        (TOLERANCE, TOLERANCE + INTERVAL - 5, False),
        (TOLERANCE, TOLERANCE + INTERVAL + 1, True),
    ],
)
def test_handlers_and_the_worker_stop_after_the_tolerance(settings, tolerance, seconds, stops):
    settings.PGJOBS = {"OUTAGE_TOLERANCE": tolerance}
    attempt = (outage := Outage()).claim()

    outage.last(seconds)

    assert (attempt.context.is_cancelled, outage.worker.is_stopping) == (stops, stops)


@pytest.mark.parametrize(
    ("options", "fields", "stops"),
    [
        ({}, {"group_key": ""}, True),
        ({"concurrency": 5}, {}, True),
        ({"limits": [Limit("bank", concurrency=2, per_second=1)]}, {}, True),
        ({"limits": [Limit("bank", per_second=1)]}, {}, False),
        ({}, {"is_capped": True}, False),
        ({}, {"gates": ["limit of a schedule"]}, False),
        ({}, {"max_attempts": 1}, False),
        ({"on_failure": noop.definition}, {}, False),
        ({"on_failure": noop.definition}, {"max_attempts": 1}, True),
    ],
)
def test_only_an_exclusive_job_stops_with_its_lease(options, fields, stops):
    attempt = (outage := Outage(**options)).claim(**fields)
    outage.last(LEASE - 5)
    assert not attempt.context.is_cancelled

    outage.last(LEASE + 1)

    assert attempt.context.is_cancelled is stops
    assert not outage.worker.is_stopping


def test_one_job_of_a_group_makes_its_chunk_exclusive():
    assert all(one.is_exclusive for one in chunk_of({}, {"group_key": "a"}))


@pytest.mark.usefixtures("declare")
def test_the_default_limit_of_a_command_is_not_declared():
    cases = [
        ({}, False),
        ({"concurrency": 1}, True),
        ({"concurrency": 1}, True),
        ({"concurrency": None}, False),
        ({"overlap": "allow"}, False),
        ({"limits": [Limit("disk", concurrency=1)]}, True),
        ({"limits": [Limit("api", per_hour=1)]}, False),
    ]

    # They share one handler.
    jobs = [
        schedule_command("check", cron="@daily", name=f"check {number}", **options)
        for number, (options, _) in enumerate(cases)
    ]

    assert [job.definition.declares_concurrency for job in jobs] == [is_so for _, is_so in cases]


def test_a_prefetched_job_does_not_start_once_its_lease_may_have_expired():
    attempt = (outage := Outage()).claim()
    outage.last(LEASE - 5)
    assert attempt.may_start

    outage.last(LEASE + 1)

    assert not attempt.may_start


def test_a_job_that_is_claimed_before_the_heartbeat_is_back_has_its_own_lease():
    (outage := Outage()).last(120)
    attempt = outage.claim(group_key="a")

    outage.database_worker.heartbeat._after_error()

    assert attempt.may_start
    assert not attempt.context.is_cancelled


@pytest.mark.parametrize(("seconds", "is_stuck"), [(3600, False), (-3600, True)])
def test_an_exclusive_handler_is_stuck_only_while_it_outlasts_its_force_stop(seconds, is_stuck):
    exclusive = ExclusiveHandlers(timedelta(seconds=seconds))
    exclusive.add(attempt := new_attempt())
    attempt.advance(Phase.SUBMITTED)

    with Haltable(attempt.context):
        assert (exclusive.is_any_running(), exclusive.is_any_stuck()) == (True, is_stuck)

    assert (exclusive.is_any_running(), exclusive.is_any_stuck()) == (False, False)


@pytest.mark.parametrize("is_outage", [False, True])
def test_a_restart_over_stuck_threads_keeps_outcomes_through_an_outage(is_outage):
    attempt = (outage := Outage()).claim()
    attempt.outcome = Success(*attempt.key, None)
    attempt.advance(Phase.SUBMITTED)
    outage.database_worker.heartbeat._outage.failures = int(is_outage)

    outage.worker._plan_restart()

    assert outage.worker._is_restart_due() is not is_outage


@pytest.mark.parametrize("seconds", [0, 301])
def test_a_tolerance_of_zero_or_more_than_five_minutes_is_rejected(seconds):
    with pytest.raises(ImproperlyConfigured, match="OUTAGE_TOLERANCE"):
        PgJobsSettings.from_mapping({"OUTAGE_TOLERANCE": seconds})
