"""Bad days of a periodic job that sends whatever is unsent."""

from __future__ import annotations

from datetime import timedelta

import pytest

from tests.incidents.judge import play

pytestmark = pytest.mark.exhaustive

INVOICES = ["invoice 1", "invoice 2", "invoice 3"]


def begin_an_outage(day, options=""):
    day.provider.refusals = {"invoice": 503}
    day.run(
        "Invoice.objects.bulk_create(Invoice() for _ in range(3))\n"
        f"operations.put_schedule(send_invoices, name='invoices', every='5m', {options})"
    )
    day.expect("send_invoices", INVOICES)


# With the original three attempts, no run would be left to retry.
@play(DEFAULT_MAX_ATTEMPTS=25)
def test_failed_invoice_runs_are_retried_as_advised(day):
    begin_an_outage(day)
    day.passes(timedelta(minutes=50))
    command = day.advised_command("pgjobs_reschedule", warning="overlap")

    # The provider is back, but slow, so that runs that can overlap do.
    day.provider.hold(INVOICES[0])
    day.provider.refusals = {}
    day.site.run(*command)
    day.lingers()
    day.provider.recover()
    day.resumes(within=timedelta(minutes=5))


def outlast_a_long_backoff(day):
    """The backoff is random, so the outage lasts until no retry is near."""
    is_far = "SELECT min(scheduled_at) > now() + interval '15 min' FROM jobs_active"
    for _ in range(22):
        day.passes(timedelta(minutes=30), skips=1)
        if day.site.value(is_far):
            return


@play()
def test_invoices_resume_within_a_period(day):
    begin_an_outage(day, "overlap='skip'")
    outlast_a_long_backoff(day)

    day.provider.recover()
    day.resumes(within=timedelta(minutes=5))
