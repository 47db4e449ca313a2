"""Round trips of enqueues in autocommit mode, counted in the protocol with BEGIN and COMMIT."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch
from django_pgjobs.models import ActiveJob
from tests.app.jobs import noop
from tests.producer.guards.lookups import production_lookups
from tests.producer.round_trips import count_round_trips

__all__ = ["production_lookups"]

pytestmark = pytest.mark.usefixtures("tables", "production_lookups")


@pytest.mark.parametrize(
    "options", [{}, {"priority": 1}, {"group": "g"}, {"group": "g", "unique_key": "k"}]
)
def test_a_single_job_takes_one(options):
    assert count_round_trips(noop.using(**options).enqueue) == 1


def test_a_batch_with_a_callback_takes_eight():
    job = noop.prepare()

    assert count_round_trips(lambda: enqueue_batch([job] * 3, on_success=job)) == 8


def test_the_callback_of_an_empty_batch_is_still_unblocked_after_the_commit():
    enqueue_batch([], on_success=noop.prepare())

    assert ActiveJob.objects.get().status == "pending"
