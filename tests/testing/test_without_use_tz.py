"""With ``USE_TZ = False``, the project's naive times work wherever aware ones do."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
import time_machine
from django.utils import timezone

from django_pgjobs import operations
from django_pgjobs.exceptions import OperationError
from django_pgjobs.operations import UnfinishedFilter
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)


@pytest.fixture(autouse=True)
def _naive(settings):
    settings.USE_TZ, settings.TIME_ZONE = False, "America/New_York"


@pytest.mark.slow
@pytest.mark.parametrize(
    "start",
    [datetime(2027, 6, 1, 3, 10, tzinfo=UTC), datetime(2027, 11, 7, 3, 10, tzinfo=UTC)],
    ids=["summer", "repeated hour"],
)
def test_advancing_fires_schedules(start):
    with time_machine.travel(start.timestamp(), tick=False):
        operations.put_schedule(noop, name="hourly", cron="30 * * * *", timezone="UTC")
        for _ in range(2):
            advance(3 * HOUR, schedules=["hourly"])

        assert len(run_jobs()) == 6


@pytest.mark.parametrize(
    "pause",
    [
        lambda until: operations.pause("default", until=until),
        lambda until: operations.pause_job(noop, until=until),
    ],
    ids=["queue", "job"],
)
def test_a_pause_ends_at_a_naive_time(pause):
    # A timestamp, because a datetime would also change the process's time zone.
    with time_machine.travel(datetime(2027, 6, 1, tzinfo=UTC).timestamp(), tick=False):
        pause(timezone.now() + 2 * HOUR)
        noop.enqueue()

        advance(HOUR)
        assert not run_jobs()
        advance(2 * HOUR)
        assert run_jobs()


def test_a_filter_takes_naive_times():
    wanted = UnfinishedFilter(since=datetime(2027, 6, 1, 8), until=datetime(2027, 6, 1, 9))

    assert (wanted.since, wanted.until) == (
        datetime(2027, 6, 1, 12, tzinfo=UTC),
        datetime(2027, 6, 1, 13, tzinfo=UTC),
    )


def test_with_use_tz_a_naive_time_is_still_an_error(settings):
    settings.USE_TZ = True

    with pytest.raises(OperationError, match="aware"):
        operations.pause("default", until=datetime(2999, 1, 1))
