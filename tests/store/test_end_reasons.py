"""Why a job ended is stored in columns. Only the messages of old rows are parsed."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs import JobContext, enqueue_batch, operations
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.operations.actions.erasure import Person, erase
from django_pgjobs.states import EXPECTED_FINGERPRINT, EXPIRED_FINGERPRINT, EndReason, Outcome
from django_pgjobs.store.celery.tasks import was_cancelled_by_erasure
from django_pgjobs.store.monitoring.undone import list_cancelled_dependents, list_expired_jobs
from django_pgjobs.testing import advance, run_jobs
from tests import factories
from tests.app.jobs import echo, fail, noop
from tests.docs.blocks import DOCS
from tests.releases.schemas import migrate_old_rows
from tests.store import calls

pytestmark = pytest.mark.django_db

HOUR = timedelta(hours=1)
ANN = "ann@example.com"


def why(job):
    return CompletedJob.objects.values_list("end_reason", "cause_id").get(pk=job.id)


def recently():
    return {"since": factories.server_now() - 24 * HOUR, "most": 10}


@pytest.fixture(
    params=[
        {"error_message": "Reworded 99 times."},
        {"end_reason": None, "cause_id": None, "cause_gate": None},
    ],
    ids=["reworded", "written by 0.6"],
)
def rewrite(request):
    """Leave only the columns of finished jobs, or only their messages and then migrate."""

    def rewrite():
        CompletedJob.objects.update(**request.param)
        migrate_old_rows()

    return rewrite


@pytest.mark.parametrize(
    ("most", "outcome", "ending", "reason"),
    [
        (2, Outcome.FAILED, {}, "out_of_attempts"),
        (2, Outcome.LOST, {}, "out_of_attempts"),
        (2, Outcome.FAILED, {"may_retry": False}, "permanent_error"),
        (
            2,
            Outcome.FAILED,
            {"may_retry": False, "fingerprint": EXPECTED_FINGERPRINT},
            "expected_error",
        ),
        (2, Outcome.LOST, {"error_class": "django_pgjobs.exceptions.PoisonPill"}, "poison_pill"),
        (1, Outcome.RELEASED, {}, "interrupted"),
        (1, Outcome.LOST, {}, "interrupted"),
        (2, Outcome.CANCELLED, {}, "cancelled"),
        (2, Outcome.CANCELLED, {"fingerprint": EXPIRED_FINGERPRINT}, "expired"),
    ],
)
def test_a_worker_stores_why_the_last_attempt_ended_the_job(most, outcome, ending, reason):
    job = factories.running_job(attempt=most, max_attempts=most)

    calls.end(connection, job, outcome, **ending)

    assert why(job) == (reason, None)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"attempt": 2, "max_attempts": 2}, "out_of_attempts"),
        ({"max_attempts": 1}, "interrupted"),
        ({"losses": 2}, "poison_pill"),
        ({"cancel_requested": True, "cancel_end_reason": "erased"}, "erased"),
    ],
)
def test_the_reaper_stores_why_it_ended_a_job(fields, reason):
    job = factories.running_job(lease_expired_by=HOUR, **fields)

    calls.reap(connection)

    assert why(job) == (reason, None)


def test_a_wait_follows_a_superseded_job(declare, rewrite):
    @declare(unique_by="account")
    def divide(account: int, shares: int) -> float:
        return 1 / shares

    @declare
    def report(context: JobContext) -> float:
        return context.wait_for_job("paid", old.id).result

    old = divide.enqueue(7, 0)
    run_jobs(raise_errors=False)
    new = divide.using(replace=True).enqueue(7, 2)
    run_jobs()
    assert (why(old), why(new)) == (("superseded", new.id), (None, None))

    rewrite()
    job = report.enqueue()
    run_jobs()

    assert job.result == 0.5


def test_cancelled_dependents_name_their_parents(rewrite):
    batch = enqueue_batch([fail.using(max_attempts=1).prepare("No.")])
    first = noop.using(after=batch).enqueue()
    second = noop.using(after=first).enqueue()
    run_jobs(raise_errors=False)
    assert (why(first), why(second)) == (("parent_failed", batch.id), ("parent_failed", first.id))

    rewrite()

    found = list_cancelled_dependents(connection, **recently())
    assert [one.parent_id for one in found] == [batch.id, first.id]


def test_an_unneeded_job_says_so_until_it_is_cancelled_manually():
    fallback = noop.using(after_failed=noop.enqueue()).enqueue()
    letter = noop.using(after=fallback).enqueue()
    run_jobs()
    assert (why(fallback), why(letter)) == (("unneeded", None), ("unneeded", fallback.id))

    operations.cancel(letter.id)

    assert why(letter) == ("cancelled", None)


def test_an_expired_job_names_its_gate(rewrite):
    parent = noop.using(delay=5 * HOUR).enqueue()
    job = noop.using(after=parent, expires=HOUR).enqueue()
    advance(2 * HOUR)
    run_jobs()
    assert why(job) == ("expired", None)

    rewrite()

    assert [one.gate for one in list_expired_jobs(connection, **recently())] == [
        f"job {parent.id}"
    ]


def test_an_erasure_finds_and_clears_the_gate_but_keeps_the_reason():
    job = factories.cancelled_job(end_reason="expired", cause_gate=f"limit mail/{ANN}")

    erase(None, Person(text=ANN))

    job.refresh_from_db()
    assert (job.end_reason, job.cause_gate) == ("expired", None)


def test_a_running_job_remembers_that_an_erasure_cancelled_it(rewrite):
    job, other = factories.running_job(payload={"to": ANN}), noop.enqueue()
    erase(None, Person(text=ANN))
    operations.cancel(other.id)
    calls.end(connection, job)

    rewrite()

    assert was_cancelled_by_erasure(connection, job.id)
    assert not was_cancelled_by_erasure(connection, other.id)


def test_waiting_and_running_children_name_their_cancelled_workflow(declare):
    @declare
    def workflow(context: JobContext) -> None:
        context.step("start", lambda: [echo.using(delay=HOUR).enqueue(n).id for n in (1, 2)])
        context.sleep("rest", HOUR)

    job = workflow.enqueue()
    run_jobs()
    first, second = ActiveJob.objects.filter(job_name=echo.name)
    ActiveJob.objects.filter(pk=first.pk).update(status="pending", scheduled_at=first.created_at)
    (running,) = calls.claim_jobs(connection).jobs

    operations.cancel(job.id, children=True)
    calls.end(connection, running)

    assert why(job) == ("cancelled", None)
    assert why(first) == why(second) == ("workflow_cancelled", job.id)


def test_the_reference_lists_every_reason():
    page = (DOCS / "reference/states.md").read_text().partition("## Why a job ended")[2]

    assert [reason for reason in EndReason if f"| `{reason}` |" not in page] == []


def test_interrupted_jobs_are_grouped_by_name():
    for name in ("mail", "mail", "export"):
        job = factories.running_job(job_name=name, max_attempts=1)
        calls.end(connection, job, Outcome.RELEASED, has_started=True)

    assert len({job.fingerprint for job in CompletedJob.objects.all()}) == 2
