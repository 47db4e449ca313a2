"""A job that will be cancelled because of its parents gives its key to the next enqueue."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs import JobContext, enqueue_batch, enqueue_many, operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import noop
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


@pytest.fixture(params=["unique_key", "unique_for"])
def ship(request, declare, done):
    def ship():
        done.append("shipped")

    if request.param == "unique_for":
        return declare(name="ship", unique_by=[], unique_for="1 day")(ship)
    return declare(name="ship")(ship).using(unique_key="order")


@pytest.mark.parametrize("stops", [True, False])
def test_a_restarted_order_ships_once(charge, ship, done, stops):
    old = charge.enqueue(stops=stops)
    ship.using(after=old).enqueue()
    with running():
        old.cancel()
        shipments = [ship.using(after=charge.enqueue()).enqueue() for _ in range(2)]
    run_jobs()

    assert [shipment.outcome for shipment in shipments] == ["created", "found"]
    assert done == ["charged", "shipped"]


def test_so_does_one_at_the_end_of_a_chain_in_a_bulk_insert(charge, ship, done):
    old = charge.enqueue()
    ship.using(after=noop.using(after=old).enqueue()).enqueue()
    with running():
        old.cancel()
        packing = noop.using(after=charge.enqueue()).enqueue()
        enqueue_many([noop.prepare(), ship.using(after=packing).prepare()])
    run_jobs()

    assert done == ["charged", "shipped"]


def test_so_does_the_callback_of_a_batch(charge, ship, done):
    batch = enqueue_batch([charge.prepare()], on_success=ship.prepare())
    with running():
        batch.cancel()
        enqueue_batch([charge.prepare()], on_success=ship.prepare())
    run_jobs()

    assert done == ["charged", "shipped"]


@pytest.mark.parametrize("in_batch", [False, True])
def test_so_does_one_whose_charge_had_not_started(charge, ship, done, in_batch):
    def order():
        stock = noop.using(delay="1h")
        if in_batch:
            enqueue_batch([charge.prepare(), stock.prepare()], on_success=ship.prepare())
        else:
            ship.using(after=[charge.enqueue(), stock.enqueue()]).enqueue()

    order()
    charge.find().cancel()
    order()
    advance("1h")
    run_jobs()

    assert done == ["charged", "shipped"]


def test_the_old_job_is_not_needed_if_its_parent_is_then_redriven(ship, done):
    parent = noop.enqueue()
    old = ship.using(after=[parent, noop.using(delay="1h").enqueue()]).enqueue()
    parent.cancel()
    ship.using(after=noop.enqueue()).enqueue()
    operations.redrive(parent)
    advance("1h")
    run_jobs()

    assert done == ["shipped"]
    assert CompletedJob.objects.get(pk=old.id).end_reason == "unneeded"


@pytest.mark.parametrize("key", [{}, {"unique_key": "order"}], ids=str)
@pytest.mark.parametrize(
    ("is_doomed", "if_missing", "outcome"),
    [(True, None, "created"), (True, "skip", "replaced"), (False, None, "replaced")],
)
def test_a_replace_that_may_write_a_job_takes_the_key(
    declare, done, *, key, is_doomed, if_missing, outcome
):
    @declare(unique_by=[])
    def ship(address):
        done.append(address)

    parent = noop.enqueue()
    ship.using(after=[parent, noop.using(delay="1h").enqueue()], **key).enqueue("old")
    if is_doomed:
        parent.cancel()

    again = ship.using(replace=True, if_missing=if_missing, **key).prepare("new")
    _, new = enqueue_many([noop.prepare(), again])
    run_jobs()
    assert (new.outcome, done) == (outcome, ["new"] if new.created else [])

    operations.redrive(parent)
    advance("1h")
    run_jobs()
    assert done == ["new"]


@pytest.mark.parametrize(
    ("in_batch", "is_doomed"), [(False, True), (True, True), (True, False)], ids=str
)
def test_so_does_an_enqueue_from_sql(ship, done, in_batch, is_doomed):
    parents = [noop.using(delay="1h").prepare() for _ in range(2)]
    if in_batch:
        old = ship.using(after=enqueue_batch(parents)).enqueue()
    else:
        old = ship.using(after=noop.using(after=enqueue_many(parents)).enqueue()).enqueue()
    run_jobs()
    parent_id = ActiveJob.objects.earliest("pk").pk
    if is_doomed:
        operations.cancel(parent_id)

    with connection.cursor() as cursor:
        key = ActiveJob.objects.get(pk=old.id).idempotency_key
        cursor.execute("SELECT pgjobs_enqueue('ship', idempotency_key => %s)", [key])
        assert (cursor.fetchone()[0] != old.id) == is_doomed
    run_jobs()
    operations.redrive(parent_id)
    advance("1h")
    run_jobs()

    assert done == ["shipped"]


def test_a_job_keeps_its_key_while_its_parents_may_succeed(charge, ship):
    finished = noop.enqueue()
    run_jobs()
    old = ship.using(after=[finished, charge.enqueue()]).enqueue()
    with running():
        assert ship.using(after=noop.enqueue()).enqueue().id == old.id


def test_so_does_a_job_that_waits_for_a_batch(ship):
    batch = enqueue_batch([noop.prepare(), noop.using(delay="1h").prepare()])
    old = ship.using(after=batch).enqueue()
    run_jobs()

    assert ship.using(after=noop.enqueue()).enqueue().id == old.id


def test_a_job_that_runs_after_any_outcome_keeps_its_key(charge, ship):
    parent = charge.enqueue()
    old = ship.using(after_ended=parent).enqueue()
    with running():
        parent.cancel()
        assert ship.using(after=charge.enqueue()).enqueue().id == old.id


def test_a_job_keeps_its_key_if_the_new_one_needs_the_same_parent(charge, ship):
    parent = charge.enqueue()
    old = ship.using(after=parent).enqueue()
    with running():
        parent.cancel()
        assert ship.using(after=parent).enqueue().id == old.id


@pytest.mark.parametrize("cancels_first", [False, True])
def test_a_job_keeps_its_key_if_its_cancelled_parent_is_replaced(
    charge, ship, done, cancels_first
):
    parent = charge.enqueue()
    old = ship.using(after=parent).enqueue()
    with running():
        if cancels_first:
            parent.cancel()
        new = charge.using(replace=True).enqueue()
        parent.cancel()
        assert ship.using(after=new).enqueue().id == old.id
    run_jobs()

    assert done == ["charged", "shipped"]


@pytest.mark.parametrize("is_doomed", [True, False])
def test_a_doomed_job_of_the_same_call_is_no_duplicate_either(ship, done, is_doomed):
    parent = noop.enqueue()
    if is_doomed:
        parent.cancel()

    jobs = enqueue_many([ship.using(after=parent).prepare(), ship.prepare(), ship.prepare()])
    run_jobs()

    assert [job.created for job in jobs] == [True, is_doomed, False]
    assert jobs[1].id == jobs[2].id
    assert done == ["shipped"]


@pytest.mark.parametrize("is_doomed", [True, False])
def test_a_doomed_member_is_no_duplicate_of_its_batchs_callback(declare, done, is_doomed):
    @declare(unique_by=[], unique_for="1 day")
    def report(role: str):
        done.append(role)

    parent = noop.enqueue()
    if is_doomed:
        parent.cancel()

    enqueue_batch(
        [report.using(after=parent).prepare("member")], always=report.prepare("callback")
    )
    run_jobs()

    assert done == ["callback" if is_doomed else "member"]


def test_a_call_restarts_a_job_although_its_first_duplicate_waits_for_that_job(declare, done):
    @declare(unique_by=[], unique_for="1 day")
    def export(context: JobContext):
        if not context.is_cancelled:
            done.append("exported")

    old = export.enqueue()
    with running():
        old.cancel()
        jobs = enqueue_many([export.using(after=old).prepare(), export.prepare()])
    run_jobs()

    assert [job.outcome for job in jobs] == ["found", "created"]
    assert done == ["exported"]
