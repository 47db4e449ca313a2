"""A mistyped address is told apart from a refusal that may affect all mail."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from django_pgjobs.models import CompletedJob, JobAttempt
from django_pgjobs.monitoring.jobs.redrives import advise_redrive
from django_pgjobs.schema.mail_names import (
    REFUSED_MAIL,
    REFUSED_RECIPIENT,
    UNCONFIRMED_MAIL,
    UNKNOWN_ADDRESS,
)
from django_pgjobs.testing import run_jobs
from tests.mail.sending import ANN, BOB, send
from tests.monitoring.alerts.watching import alerts_within
from tests.monitoring.backlogs import set_up_site

TYPO = {ANN: "550 5.1.1 No such user"}
CORRUPT = {"DATA": "554 5.6.0 Corrupt message content"}


def refuse(server, replies, *to):
    server.replies = replies
    send(*to)
    run_jobs(raise_errors=False)
    return CompletedJob.objects.latest("id")


@pytest.mark.parametrize(
    ("reply", "stem"),
    [
        (
            "550 5.1.1 <sender@example.com>: User unknown in relay recipient table",
            UNKNOWN_ADDRESS,
        ),
        ("550 5.1.10 RESOLVER.ADR.RecipientNotFound", UNKNOWN_ADDRESS),
        ("550 Unrouteable address", UNKNOWN_ADDRESS),
        ("550 5.2.2 Mailbox full", REFUSED_RECIPIENT),
        ("550 Not from 5.1.1.9", REFUSED_RECIPIENT),
        ("554 5.7.1 Access denied", REFUSED_MAIL),
        ("550 5.1.1 Sender address rejected: User unknown", REFUSED_MAIL),
        ("550 No such user here. Sender verify failed", REFUSED_MAIL),
        ("550 Relay not permitted", REFUSED_MAIL),
    ],
)
def test_the_reply_to_a_recipient_decides_the_fingerprint(server, reply, stem):
    job = refuse(server, {ANN: reply})

    assert job.fingerprint.startswith(stem)


@pytest.mark.parametrize("replies", [TYPO, {ANN: "550 5.2.2 Mailbox full"}, CORRUPT])
def test_a_program_finds_every_refusal_by_one_error_class(server, replies):
    job = refuse(server, replies)

    assert (job.status, job.error_class) == ("dead", "django_pgjobs.mail.delivery.MessageRejected")


def test_a_typo_hides_no_other_refusal_of_the_same_message(server):
    job = refuse(server, TYPO | {BOB: "554 5.7.1 Access denied"}, ANN, BOB)

    assert job.fingerprint.startswith(REFUSED_MAIL)


@pytest.mark.parametrize(
    ("muted", "other", "error"),
    [(TYPO, CORRUPT, "MessageRejected."), (CORRUPT, TYPO, "(unknown address)")],
)
def test_muting_one_never_hides_the_other(server, connection, muted, other, error):
    set_up_site(connection)
    operations.mute_error(refuse(server, muted).fingerprint)
    for _ in range(6):
        refuse(server, muted)
    assert alerts_within(60, connection) == []

    refuse(server, other)

    (alert,) = alerts_within(60, connection)
    assert error in alert.text
    assert ("mail provider" in alert.detail) == (other == CORRUPT)


def test_mail_that_may_have_arrived_is_not_simply_to_be_retried(server, connection):
    set_up_site(connection)
    refuse(server, CORRUPT)
    CompletedJob.objects.update(fingerprint=UNCONFIRMED_MAIL)
    JobAttempt.objects.update(fingerprint=UNCONFIRMED_MAIL)

    (alert,) = alerts_within(60, connection)

    assert "three times" in alert.detail
    assert "refusing" not in alert.detail


@pytest.mark.parametrize(("replies", "may_help"), [(TYPO, False), (CORRUPT, True)])
def test_a_retry_is_advised_only_where_it_may_help(
    server, connection, admin_client, replies, may_help
):
    set_up_site(connection)
    job = refuse(server, replies)

    (alert,) = alerts_within(60, connection)
    overview = admin_client.get("/admin/django_pgjobs/").text

    assert alert.is_error == may_help
    assert ("Fix the cause" in alert.detail) == may_help
    assert ("completedjob/redrive/" in overview) == may_help
    assert ("pgjobs_redrive" in advise_redrive(job)) == may_help
    assert ANN not in alert.text + alert.detail
