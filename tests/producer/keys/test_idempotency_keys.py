"""An idempotency key outlasts its job, and a unique key doesn't."""

from __future__ import annotations

import pytest
from django.core.management import CommandError, call_command
from django.db import connection
from django.utils import timezone

from django_pgjobs import JobContext, enqueue
from django_pgjobs.exceptions import InvalidOption
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, assert_enqueued, run_jobs
from tests.app.jobs import noop

pytestmark = pytest.mark.django_db


@pytest.fixture
def credit(declare):
    @declare(name="tests.credit", unique_for="2 days")
    def credit(note: str = "") -> None: ...

    return credit


def test_without_a_period_it_is_refused_with_both_cures():
    with pytest.raises(InvalidOption, match=r"unique_for.*unique_key"):
        noop.using(idempotency_key="evt_1")
    with pytest.raises(InvalidOption, match="unique_for"):
        enqueue(noop.name, idempotency_key="evt_1")
    with pytest.raises(CommandError, match="unique_for"):
        call_command("pgjobs_enqueue", noop.name, "--idempotency-key", "evt_1")

    assert not ActiveJob.objects.exists()


def test_a_second_delivery_returns_the_completed_job(credit):
    delivery = credit.using(idempotency_key="evt_1")
    first = delivery.enqueue("first")
    assert_enqueued(delivery)
    run_jobs()

    assert delivery.enqueue("second").id == delivery.find().id == first.id
    assert credit.using(idempotency_key="evt_2").enqueue("first").created
    advance("3 days")
    assert delivery.enqueue("first").created


def test_a_unique_key_is_free_once_its_job_has_finished():
    export = noop.using(unique_key="export")
    first = export.enqueue()
    assert export.enqueue().id == first.id
    run_jobs()

    assert export.enqueue().created


def test_only_one_of_the_two_may_be_passed(credit):
    with pytest.raises(InvalidOption, match="not both"):
        credit.using(unique_key="a").using(idempotency_key="b")


def test_sql_and_stored_jobs_have_a_unique_key():
    def from_sql():
        with connection.cursor() as cursor:
            cursor.execute("SELECT pgjobs_enqueue(%s, idempotency_key => 'x')", [noop.name])
            return cursor.fetchone()[0]

    waiting_id = from_sql()
    assert noop.using(unique_key="x").enqueue().id == waiting_id
    run_jobs()

    assert from_sql() != waiting_id


def test_a_retried_fan_out_repeats_no_child_and_misses_none(declare, credit):
    @declare
    def bill_all(context: JobContext) -> None:
        for customer in range(3):
            if (context.attempt, customer) == (1, 2):
                raise ConnectionError
            child = credit.using(idempotency_key=f"{context.uid}:{customer}")
            child.enqueue(str(timezone.now()))

    bill_all.enqueue()
    runs = run_jobs(raise_errors=False)
    advance("1h")
    runs += run_jobs()

    assert [run.name for run in runs].count(credit.name) == 3
