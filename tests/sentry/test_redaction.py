"""Sentry gets no redacted argument, and no text of a mail."""

from __future__ import annotations

import json
from smtplib import SMTPDataError

import pytest

pytest.importorskip("sentry_sdk")

from django.core.mail import EmailMessage
from django.core.mail.backends.base import BaseEmailBackend

from django_pgjobs.mail import EmailBackend
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.sentry.capturing import ACCOUNT, events

__all__ = ["events"]

pytestmark = pytest.mark.django_db


class Rejecting(BaseEmailBackend):
    def send_messages(self, email_messages):
        (message,) = email_messages
        raise SMTPDataError(554, f"{message.subject} {message.body}")


def run_until_dead(events):
    """Run the jobs, and return the text of each job's event by its name."""
    run_jobs(raise_errors=False)
    return {
        event["tags"]["job.name"]: json.dumps(event, default=str)
        for event in events
        if "exception" in event
    }


@pytest.mark.parametrize("redact", [["account"], []])
def test_only_an_argument_that_is_not_redacted_is_sent(events, declare, redact):
    @declare(name="pay", redact=redact, max_attempts=1)
    def pay(account):
        raise ConnectionError(account)

    pay.enqueue(ACCOUNT)

    event = run_until_dead(events)["pay"]
    assert "ConnectionError" in event
    assert (ACCOUNT in event) is not bool(redact)


def test_a_hook_is_scrubbed_if_it_inherits_a_redacted_argument(events, declare):
    @declare(name="count", max_attempts=1)
    def count(order):
        raise LookupError(order.upper())

    @declare(name="refund", max_attempts=1, on_failure=count)
    def refund(account, order):
        raise ConnectionError(account)

    @declare(name="pay", redact=["account"], max_attempts=1, on_failure=refund)
    def pay(account, order):
        raise ConnectionError

    pay.enqueue(ACCOUNT, "order-7")

    sent = run_until_dead(events)
    assert ACCOUNT not in sent["refund"]
    assert "ORDER-7" in sent["count"]


@pytest.mark.parametrize(
    ("status", "error"), [("5.6.0", "MessageRejected"), ("5.7.1", "SMTPData")]
)
def test_the_text_of_a_rejected_mail_is_not_sent(events, settings, status, error):
    settings.PGJOBS = {"EMAIL_BACKEND": f"{__name__}.Rejecting"}
    EmailBackend().send_messages([EmailMessage(status, ACCOUNT, to=["ann@example.com"])])
    # A refusal that doesn't blame the message is retried.
    ActiveJob.objects.update(max_attempts=1)

    (event,) = run_until_dead(events).values()
    assert error in event
    assert ACCOUNT not in event
