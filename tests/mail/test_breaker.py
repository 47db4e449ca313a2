"""With ISOLATE_FAILURES, a mail server's outage opens a breaker, and bad messages don't."""

from __future__ import annotations

import pytest

from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import advance, run_jobs
from tests.mail.sending import ANN, BOB, recipients, send
from tests.suite_settings import base_settings

#: The job gets its breaker when it is imported, before a test can change the settings.
ISOLATES = PgJobsSettings.from_mapping(base_settings()).isolate_failures


def send_slowly(count):
    for _ in range(count):
        advance("2 min")
        send(ANN)
        run_jobs(raise_errors=False)


def test_mail_waits_out_an_outage_only_with_the_setting(server):
    with server.outage():
        send_slowly(6)
    assert (ActiveJob.objects.latest("id").status == "blocked") == ISOLATES

    advance("10 min")
    run_jobs()

    assert len(server.received) == 6


@pytest.mark.parametrize(
    "replies",
    [
        {ANN: "452 Mailbox full"},
        {"DATA": "451 Greylisted"},
        {"MAIL": "450 Sender domain not found"},
        {"before RCPT": lambda client: client.transport.abort()},
    ],
)
def test_refused_messages_hold_up_no_other_mail(server, replies):
    server.replies = replies
    send_slowly(6)

    server.replies = {}
    send(BOB)
    run_jobs()

    assert [BOB] in recipients(server)


def test_a_server_that_says_it_is_unavailable_has_an_outage(server):
    server.replies = {"MAIL": "421 Try again later"}
    send_slowly(6)

    assert (ActiveJob.objects.latest("id").status == "blocked") == ISOLATES
