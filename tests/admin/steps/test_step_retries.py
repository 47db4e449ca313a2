"""A step's own retries are reported as a job's are, and nothing else about them changes."""

from __future__ import annotations

import logging

import pytest
from django.urls import reverse

from django_pgjobs import JobContext, Snooze, signals
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from django_pgjobs.monitoring.diagnosis import diagnose
from django_pgjobs.monitoring.errors import error_groups
from django_pgjobs.testing import advance, run_jobs
from tests.admin.conftest import agree, url
from tests.tiers import sample

pytestmark = pytest.mark.django_db

OVERVIEW = reverse("admin:app_list", args=["django_pgjobs"])


@pytest.fixture
def errors():
    """Return what the step raises. Clear it to fix the cause."""
    return [lambda: PermissionError("The API key has expired.")]


@pytest.fixture
def pay(declare, errors):
    def transfer():
        for make in errors:
            raise make()

    @declare(name="tests.pay", backoff="1 hour")
    def pay(context: JobContext, tries: int | None = 5, sleeps: bool = False) -> None:
        context.step("check", int)
        if sleeps:
            context.sleep("payday", "1 day")
        context.step("transfer", transfer, max_attempts=tries)

    return pay


def failing(client):
    problems = client.get(OVERVIEW).context["problems"]
    return [(problem, fix) for problem, fix in problems if problem.kind == "failing"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("tries", sample([5, None]))
def test_a_hundred_failures_are_a_problem_that_its_button_ends(operator, pay, errors, tries):
    for _ in range(100):
        pay.enqueue(tries=tries)
    run_jobs(raise_errors=False)

    ((problem, fix),) = failing(operator)
    assert problem.text == "100 tests.pay jobs keep failing: PermissionError."
    assert str(problem).endswith("--status snoozed" if tries else "--status retrying")
    assert len(operator.get(fix.about).context["rows"]) == 100
    errors.clear()
    agree(operator, operator.get(fix.url))
    run_jobs()

    assert CompletedJob.objects.filter(status="completed").count() == 100
    assert not failing(operator)


def test_one_step_that_keeps_failing_is_a_problem_until_it_succeeds(operator, pay, errors):
    pay.enqueue()
    counts = []
    for _ in range(3):
        run_jobs()
        counts.append(len(failing(operator)))
        advance("2 hours")
    assert counts == [0, 0, 1]
    assert "up to 3" in str(failing(operator)[0][0])

    errors[:] = [lambda: Snooze(600)]
    run_jobs()
    assert not failing(operator)


@pytest.mark.parametrize("is_async", [False, True])
def test_every_try_is_in_the_error_group_of_the_last(declare, is_async):
    def transfer():
        raise PermissionError

    def handler(context: JobContext) -> None:
        context.step("transfer", transfer, max_attempts=3, backoff=0)

    async def async_handler(context: JobContext) -> None:
        await context.astep("transfer", transfer, max_attempts=3, backoff=0)

    declare(async_handler if is_async else handler).enqueue()
    for _ in range(3):
        run_jobs(raise_errors=False)

    assert [(group.count, group.dead) for group in error_groups()] == [(3, 1)]


def test_a_try_is_logged_with_its_traceback_but_stays_a_snooze(pay, caplog):
    failed = []

    def receiver(**named):
        failed.append(named)

    job = pay.enqueue()
    signals.job_failed.connect(receiver)
    try:
        (ran,) = run_jobs()
    finally:
        signals.job_failed.disconnect(receiver)

    (record,) = (record for record in caplog.records if record.exc_info)
    assert (record.levelno, record.exc_info[0]) == (logging.WARNING, PermissionError)
    assert "in transfer" in JobAttempt.objects.get().traceback
    assert "'transfer' with builtins.PermissionError" in diagnose(job.id).reasons[0]
    row = ActiveJob.objects.get()
    assert (ran.outcome, row.status, row.attempt, failed) == ("snoozed", "retryable", 0, [])


@pytest.mark.parametrize("sleeps", [False, True])
def test_sleeps_and_polling_stay_quiet(operator, pay, errors, caplog, sleeps):
    errors[:] = [lambda: Snooze(600)]
    pay.enqueue(sleeps=sleeps)
    run_jobs()

    assert (error_groups(), operator.get(OVERVIEW).context["retrying"]) == ([], "")
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert not operator.get(url("activejob"), {"status": "step_retry"}).context["rows"]


def test_the_admin_tells_a_steps_retry_from_a_snooze(operator, viewer, pay, errors):
    job = pay.using(tenant=7).enqueue()
    run_jobs()
    listed = viewer.get(url("activejob"), {"status": "step_retry"})
    page = operator.get(url("activejob", "change", job.id))

    assert [row[0].pk for row in listed.context["rows"]] == [job.id]
    assert ("PermissionError" in listed.text, "API key" in listed.text) == (True, False)
    assert not operator.get(url("activejob"), {"status": "retryable"}).context["rows"]
    totals = {one.label: one.count.jobs for one in operator.get(OVERVIEW).context["totals"]}
    assert (totals["Retrying a step"], "Snoozed" in totals) == (1, False)
    assert "'transfer' failed" in page.context["headline"].text
    assert "attempt 1 failed in a step" in page.text


def test_an_action_on_all_step_retries_never_reaches_snoozed_jobs(operator, pay, errors):
    def covered_by_all(status):
        acts = operator.get(url("activejob"), {"status": status}).context["acts"]
        return operator.get(acts[0].address_of_all).context["seen"].samples

    retrying = pay.enqueue()
    run_jobs()
    assert covered_by_all("step_retry") == [retrying.id]
    errors[:] = [lambda: Snooze(600)]
    snoozed = pay.enqueue()
    run_jobs()

    assert covered_by_all("step_retry") == [retrying.id]
    assert covered_by_all("retryable") == [snoozed.id]
