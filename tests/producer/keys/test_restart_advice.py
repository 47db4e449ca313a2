"""An offer to retry a job says first if a successor has restarted its work."""

from __future__ import annotations

import pytest

from django_pgjobs import JobContext, enqueue_batch, get_job
from django_pgjobs.models import CompletedJob
from django_pgjobs.monitoring import diagnose
from django_pgjobs.operations.actions import forecasts
from django_pgjobs.testing import run_jobs
from tests.admin.conftest import url
from tests.app.jobs import noop
from tests.management.output_lines import run
from tests.producer.attempts import running

pytestmark = pytest.mark.usefixtures("tables")


@pytest.fixture
def done():
    return []


@pytest.fixture
def charge(declare, done):
    @declare(name="charge", unique_by=[])
    def charge(context: JobContext, *, stops: bool = True):
        if not (stops and context.is_cancelled):
            done.append("charged")

    return charge


@pytest.fixture
def ship(declare, done):
    @declare(name="ship")
    def ship():
        done.append("shipped")

    return ship


def why(job):
    return " ".join(run("pgjobs_why", job.id))


def place_twice(charge, ship, *, stops=True):
    """Return the old charge, the old shipment and the new charge of a restarted order."""
    old = charge.enqueue(stops=stops)
    shipment = ship.using(after=noop.using(after=old).enqueue()).enqueue()
    with running():
        old.cancel()
        new = charge.enqueue()
        ship.using(after=new).enqueue()
    run_jobs()
    return old, shipment, new


def test_every_offer_names_the_successor(charge, ship, admin_client):
    old, shipment, new = place_twice(charge, ship)
    warning = f"Job #{new.id} has restarted the work"

    for job in (old, shipment):
        page = admin_client.get(url("completedjob", "change", job.id))
        assert warning in why(job)
        assert "has restarted the work" in page.text
    confirmation = admin_client.get(url("completedjob", "act-redrive", old.id))
    assert confirmation.context["paragraphs"][0].startswith(warning)
    assert why(old).index(warning) < why(old).index("To run it again")
    assert f"note: 1 ({old.id}). {forecasts.RESTARTED}" in run(
        "pgjobs_redrive", old.id, "--dry-run"
    )
    assert not forecasts.find_started_fallbacks([CompletedJob.objects.get(pk=old.id)])


def test_a_cancelled_chain_is_searched_for_a_restart_only_once(django_assert_max_num_queries):
    chain = [noop.enqueue()]
    for _ in range(40):
        chain.append(noop.using(after=chain[-1]).enqueue())
    chain[0].cancel()
    run_jobs()

    with django_assert_max_num_queries(400):
        assert diagnose(chain[-1]).status == "cancelled"


@pytest.mark.parametrize("is_restarted", [False, True])
def test_the_button_asks_first_only_after_a_restart(charge, admin_client, is_restarted):
    old = charge.enqueue()
    with running():
        old.cancel()
        (charge if is_restarted else noop.using(after_failed=old)).enqueue()
    run_jobs()

    page = admin_client.get(url("completedjob", "change", old.id)).text

    assert (f'href="{url("completedjob", "act-redrive", old.id)}"' in page) == is_restarted
    assert ("has restarted" in page + why(old)) == is_restarted


def test_the_dependents_of_a_job_that_completed_anyway_name_it_too(charge, ship):
    _, shipment, new = place_twice(charge, ship, stops=False)

    assert f"Job #{new.id} has restarted the work" in why(shipment)


def test_so_does_the_callback_of_its_batch(charge, ship):
    enqueue_batch([charge.prepare()], on_success=ship.prepare())
    with running():
        charge.find().cancel()
        new = charge.enqueue()
    run_jobs()

    callback = get_job(CompletedJob.objects.get(job_name="ship").pk)
    assert f"Job #{new.id} has restarted the work" in why(callback)


@pytest.mark.parametrize("second_has_started", [False, True])
def test_a_cancelled_successor_is_passed_over(charge, second_has_started):
    first = charge.enqueue()
    with running():
        first.cancel()
        second = charge.enqueue()
        if not second_has_started:
            second.cancel()
            third = charge.enqueue()
    if second_has_started:
        with running():
            second.cancel()
            third = charge.enqueue()
    run_jobs()

    for job in (first, second):
        assert f"Job #{third.id} has restarted the work" in why(job)


def test_a_restart_that_was_cancelled_is_not_mentioned(charge):
    old = charge.enqueue()
    with running():
        old.cancel()
        charge.enqueue().cancel()

    assert "restarted" not in why(old)
    assert "To run it again" in why(old)


@pytest.mark.parametrize("in_admin", [False, True])
def test_an_explicit_redrive_still_works(charge, ship, done, admin_client, in_admin):
    old, _, _ = place_twice(charge, ship)
    if in_admin:
        admin_client.post(url("completedjob", "act-redrive", old.id))
    else:
        assert f"note: 1 ({old.id}). {forecasts.RESTARTED}" in run("pgjobs_redrive", old.id)
    run_jobs()

    assert done == ["charged", "shipped"] * 2


def test_a_keyed_dependent_runs_once_if_its_cancelled_parent_is_then_replaced(charge, ship, done):
    """The replace saves the old dependent from its parent, but it has given up its key."""
    old = charge.enqueue()
    ship.using(after=old, unique_key="order").enqueue()
    with running():
        old.cancel()
        ship.using(after=charge.enqueue(), unique_key="order").enqueue()
        charge.using(replace=True).enqueue()
    run_jobs()

    assert done == ["charged", "shipped"]
