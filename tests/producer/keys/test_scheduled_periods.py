"""A ``unique_for`` as long as its schedule's period drops no run. Others keep their length."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import put_schedule
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)


@pytest.fixture
def run_late(declare, request):
    """Return a function that runs a daily schedule late, and returns the job that it enqueues."""

    def run(unique_for, *, late, depth=0):
        @declare(unique_for=unique_for)
        def digest(): ...

        @declare
        def send_digests(*, depth=depth):
            if depth:
                send_digests.enqueue(depth=depth - 1)
            else:
                digest.enqueue()

        name = request.node.name.replace("[", "-").replace("]", "")
        due_at = (datetime.now(UTC) - late).replace(second=0, microsecond=0)
        cron = f"{due_at.minute} {due_at.hour} * * *"
        put_schedule(send_digests, name=name, cron=cron, timezone="UTC")
        send_digests.enqueue()
        # Not advance(), whose scheduled times are in the future.
        ActiveJob.objects.update(meta={"schedule": name, "slot": due_at.isoformat()})
        run_jobs()
        return digest

    return run


@pytest.mark.parametrize("depth", [0, 2], ids=["run", "fan-out"])
def test_a_late_run_holds_the_key_until_the_next_scheduled_time(run_late, depth):
    digest = run_late(24 * HOUR, late=2 * HOUR, depth=depth)

    advance(21.5 * HOUR)
    assert not digest.enqueue().created
    advance(0.5 * HOUR)
    assert digest.enqueue().created


@pytest.mark.parametrize(
    ("hours", "late"),
    [
        pytest.param(25, 2, id="never-two-days-in-a-row"),
        pytest.param(23, 2, id="a-minimum-distance"),
        pytest.param(24, 20, id="just-before-the-next-run"),
        pytest.param(24, 50, id="catching-up"),
    ],
)
@pytest.mark.parametrize("depth", [0, 1], ids=["run", "fan-out"])
def test_any_other_period_keeps_its_length(run_late, hours, late, depth):
    digest = run_late(hours * HOUR, late=late * HOUR, depth=depth)

    advance((hours - 0.5) * HOUR)

    assert not digest.enqueue().created
