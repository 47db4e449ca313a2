"""A dead job runs its on_failure hook, however and wherever it died."""

from __future__ import annotations

from datetime import timedelta

import pytest
from django.utils import translation

from django_pgjobs import JobContext, signals
from django_pgjobs.exceptions import InvalidHandler
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import actions
from django_pgjobs.testing import advance, run_jobs

pytestmark = pytest.mark.usefixtures("both_kinds")


@pytest.fixture
def calls():
    """Return what the hook was called with."""
    return []


@pytest.fixture
def charge(declare, calls):
    """Return a job that fails once for each of two attempts, with a hook."""

    @declare
    def mark_unpaid(context: JobContext, *, order_id: int) -> None:
        (failed,) = context.parents
        calls.append((order_id, context.tenant_id, failed.id, failed.status, failed.error))

    @declare(on_failure=mark_unpaid, max_attempts=2)
    def charge(*, order_id: int, card: str = "") -> None:
        if card == "stolen":
            raise ConnectionError("declined")

    # As a worker does at its start.
    run_jobs()
    return charge


def test_the_hook_gets_the_arguments_that_it_accepts(charge, calls):
    job = charge.using(tenant=7).enqueue(order_id=5, card="stolen")
    charge.enqueue(order_id=6)

    run_jobs(raise_errors=False)
    assert calls == []
    advance("1 hour")
    run_jobs(raise_errors=False)

    assert calls == [(5, 7, job.id, "dead", "declined")]


def test_a_lost_job_runs_the_hook(charge, calls):
    charge.using(max_attempts=1).enqueue(order_id=5)
    run_jobs(crash_after="handler", raise_errors=False)

    run_jobs()

    assert [(call[0], call[3]) for call in calls] == [(5, "dead")]


def test_a_job_that_never_ran_runs_the_hook_and_sends_a_signal(charge, calls):
    heard = []

    def note(*, job_ids, reason, **named):
        heard.append((job_ids, reason))

    signals.jobs_cancelled.connect(note)
    try:
        cancelled = charge.using(delay=timedelta(days=1)).enqueue(order_id=1)
        behind = charge.using(after=cancelled).enqueue(order_id=2)
        expired = charge.using(delay=timedelta(days=1), expires=timedelta(hours=1))
        expired = expired.enqueue(order_id=3)
        actions.cancel(None, [cancelled.id])
        advance("2 days")
        run_jobs()
        run_jobs()
    finally:
        signals.jobs_cancelled.disconnect(note)

    assert sorted(call[0] for call in calls) == [1, 2, 3]
    assert {call[3] for call in calls} == {"cancelled"}
    # In the transaction of a TestCase, what waits for a commit is not sent.
    assert [one for one in sorted(heard) if one[1] != "cancelled"] == [
        ([behind.id], "dependency"),
        ([expired.id], "expired"),
    ]


def test_invalid_hooks_are_rejected(declare):
    @declare(group_by="order_id")
    def grouped(*, order_id: int) -> None: ...

    for hook, problem in ((grouped, "on_failure.*group_by"), ("mark_unpaid", "'mark_unpaid'")):
        with pytest.raises(InvalidHandler, match=problem):

            @declare(on_failure=hook)
            def other() -> None: ...


def test_a_hook_cannot_require_an_argument_that_the_job_may_lack(declare):
    @declare
    def refund(*, currency: str) -> None: ...

    with pytest.raises(InvalidHandler, match=r"on_failure.*'currency'"):

        @declare(on_failure=refund)
        def pay(*, currency: str = "EUR") -> None: ...


def test_the_hook_gets_the_payload_version(declare, calls):
    in_cents = {"payload_version": 2, "upcast": lambda old, _: {"amount": old["amount"] * 100}}

    @declare(**in_cents)
    def refund(*, amount: int) -> None:
        calls.append(amount)

    @declare(on_failure=refund, max_attempts=1, **in_cents)
    def pay(*, amount: int) -> None:
        raise ConnectionError

    ActiveJob.objects.filter(pk=pay.enqueue(amount=5).id).update(payload_version=1)
    pay.enqueue(amount=500)

    run_jobs(raise_errors=False)

    assert calls == [500, 500]


@pytest.mark.parametrize("end", ["failed", "lost", "cancelled", "expired"])
def test_the_hook_gets_the_meta_and_language_of_the_job(declare, settings, calls, end):
    settings.PGJOBS = {"KEEP_LANGUAGE": True}

    @declare
    def apologise(context: JobContext) -> None:
        calls.append((context.meta, translation.get_language()))

    @declare(on_failure=apologise, max_attempts=1)
    def pay() -> None:
        raise ConnectionError

    run_jobs()
    with translation.override("de"):
        job = pay.using(meta={"schema": "acme"}, expires=timedelta(hours=1)).enqueue()

    match end:
        case "lost":
            run_jobs(crash_after="claim")
        case "cancelled":
            actions.cancel(None, [job.id])
        case "expired":
            advance("1 day")
    run_jobs(raise_errors=False)

    assert calls == [({"schema": "acme"}, "de")]
