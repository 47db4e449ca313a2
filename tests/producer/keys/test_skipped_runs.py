"""A ``unique_for`` as long as its schedule's period can drop a run's work, which is reported."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgjobs import JobContext, Snooze
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import put_schedule
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.django_db


@pytest.fixture
def run_schedule(declare, request, caplog):
    """Return a function that runs a daily schedule twice, and returns its digests and warnings."""

    def run(unique_for, *, unique_by="user_id"):
        created = []

        @declare(unique_by=unique_by, unique_for=unique_for)
        def digest(*, user_id, day): ...

        @declare
        def send_digests(context: JobContext):
            for user_id in (1, 2, 2):
                created.append(digest.enqueue(user_id=user_id, day=context.id).created)

        put_schedule(send_digests, name=request.node.name, every="1 day")
        for _ in range(2):
            advance("1 day", schedules=[request.node.name])
            run_jobs()
        return sum(created), [text for text in caplog.messages if "unique_for" in text]

    return run


def test_a_run_that_comes_too_soon_warns_once(run_schedule, request):
    digests, (warning,) = run_schedule("25 hours")

    assert digests == 2
    assert request.node.name in warning
    assert "digest" in warning


def test_a_period_of_several_runs_is_meant_to_drop_some(run_schedule):
    assert run_schedule("36 hours") == (2, [])


def test_with_the_day_in_the_key_each_run_gets_its_jobs(run_schedule):
    assert run_schedule("25 hours", unique_by=("user_id", "day")) == (4, [])


def test_a_run_may_find_its_own_jobs_when_it_continues(declare, caplog):
    created = []

    @declare(unique_for="1 minute")
    def digest(): ...

    @declare
    def send_digests(context: JobContext):
        created.append(digest.enqueue().created)
        if created == [True]:
            raise Snooze(1)

    put_schedule(send_digests, name="continues", every=60)
    due_at = timezone.now() - timedelta(seconds=30)
    send_digests.enqueue()
    # Not advance(), whose scheduled times are in the future.
    ActiveJob.objects.update(meta={"schedule": "continues", "slot": due_at.isoformat()})
    run_jobs()
    advance(2)
    run_jobs()

    assert created == [True, False]
    assert "unique_for" not in caplog.text
