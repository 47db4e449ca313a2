"""Advice to retry never overrules a cancellation, and says when it would break a group's order."""

from __future__ import annotations

import pytest

from django_pgjobs import enqueue_batch, monitoring, operations
from django_pgjobs.conf import get_connection
from django_pgjobs.operations.actions import forecasts
from django_pgjobs.store.gates.cancelled_batches import mark_batch_cancelled
from django_pgjobs.testing import advance, run_jobs
from tests.admin.conftest import url
from tests.app.jobs import noop
from tests.management.output_lines import run

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def ship(declare):
    @declare(name="ship")
    def ship():
        pass

    return ship


@pytest.fixture
def charge(declare):
    @declare(name="charge", max_attempts=1)
    def charge(*, fails: bool = False):
        if fails:
            raise ConnectionError

    return charge


def read_advice():
    run_jobs(raise_errors=False)
    return " ".join(monitoring.health()["problems"])


class TestAParentThatWasCancelledOnPurpose:
    @pytest.mark.parametrize("links", [0, 2])
    def test_its_dependents_are_reported_without_a_redrive(self, charge, ship, links):
        last = parent = charge.enqueue()
        for _ in range(links):
            last = noop.using(after=last).enqueue()
        ship.using(after=last).enqueue()
        parent.cancel()

        advice = read_advice()

        assert "dependent ship job was cancelled" in advice
        assert f"#{parent.id} (charge) was cancelled on purpose" in advice
        assert "pgjobs_redrive" not in advice

    def test_it_can_still_be_redriven(self, charge, ship):
        parent = charge.enqueue()
        dependent = ship.using(after=parent).enqueue()
        parent.cancel()
        run_jobs()

        run("pgjobs_redrive", parent.id)
        run_jobs()

        assert dependent.status == "completed"

    def test_the_redrive_says_that_its_fallback_has_run(self, charge, ship):
        parent = charge.enqueue()
        ship.using(after_failed=parent).enqueue()
        parent.cancel()
        run_jobs()

        assert f"note: 1 ({parent.id}). {forecasts.FALLBACK_RAN}" in run(
            "pgjobs_redrive", parent.id
        )


@pytest.mark.parametrize("ending", ["dead", "expired"])
def test_any_other_parent_is_to_be_redriven(charge, ship, ending):
    parent = charge.using(expires="1 minute").enqueue(fails=True)
    ship.using(after=parent).enqueue()
    if ending == "expired":
        advance("2 minutes")

    advice = read_advice()

    assert "etry the job" in advice
    assert "on purpose" not in advice


class TestTheCallbackOfABatch:
    @pytest.fixture
    def batch(self, charge, ship):
        batch = enqueue_batch([charge.prepare(), charge.prepare()])
        ship.using(after=ship.using(after=batch).enqueue()).enqueue()
        return batch

    def test_is_no_loss_if_the_batch_was_cancelled(self, batch):
        batch.cancel()

        assert "ship" not in read_advice()

    def test_is_reported_if_the_batch_was_cancelled_for_one_tenant(self, batch):
        assert mark_batch_cancelled(get_connection(), batch.id, tenants=[0])
        operations.cancel_matching(operations.UnfinishedFilter(batch=batch.id))

        advice = read_advice()

        assert "2 dependent ship jobs were cancelled" in advice
        assert "pgjobs_redrive" not in advice

    def test_is_reported_if_a_member_died(self, charge, ship):
        enqueue_batch([charge.prepare(fails=True)], on_success=ship.prepare())

        assert "dependent ship job was cancelled" in read_advice()


def test_a_job_after_one_member_of_a_cancelled_batch_is_reported(charge, ship):
    batch = enqueue_batch([])
    ship.using(after=charge.using(batch=batch).enqueue()).enqueue()
    batch.cancel()

    assert "dependent ship job was cancelled" in read_advice()


@pytest.mark.parametrize("group", ["order 7", None])
@pytest.mark.parametrize("status", ["dead", "cancelled"])
def test_only_a_job_of_a_group_is_said_to_run_out_of_order(charge, admin_client, group, status):
    job = charge.using(group=group, expires="1 minute").enqueue(fails=True)
    if status == "cancelled":
        advance("2 minutes")

    texts = [
        read_advice(),
        " ".join(run("pgjobs_why", job.id)),
        " ".join(run("pgjobs_redrive", job.id, "--dry-run")),
        admin_client.get(url("completedjob", "redrive"), {"status": status}).text,
        admin_client.get(url("completedjob", "act-redrive", job.id)).text,
    ]

    assert ["may have run already" in text for text in texts] == [bool(group)] * len(texts)
