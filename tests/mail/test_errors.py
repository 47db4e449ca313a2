"""Which errors of a provider reject a message permanently."""

from __future__ import annotations

from smtplib import SMTPDataError, SMTPRecipientsRefused, SMTPSenderRefused

import pytest
from anymail import exceptions

from django_pgjobs.mail.replies import is_permanent

CODES = range(200, 600)


@pytest.fixture
def configure():
    """These tests need neither the SMTP server nor the database."""


@pytest.mark.parametrize(
    ("error_of", "temporary"),
    [
        (lambda code: SMTPDataError(code, b"5.6.50 No"), set()),
        (lambda code: SMTPSenderRefused(code, b"5.3.4 No", "ann"), set()),
        (lambda code: SMTPRecipientsRefused({"ann": (550, b"No"), "bob": (code, b"No")}), {552}),
    ],
    ids=["data", "sender", "recipients"],
)
def test_smtp_codes_from_500_are_permanent_except_for_authentication(error_of, temporary):
    permanent = {code for code in CODES if is_permanent(error_of(code))}

    assert permanent == set(range(500, 600)) - {530, 534, 535, 538} - temporary


def test_only_the_http_codes_for_a_bad_message_are_permanent():
    errors = [exceptions.AnymailAPIError(status_code=code, response={}) for code in CODES]

    permanent = {error.status_code for error in errors if is_permanent(error)}

    assert permanent == {400, 413, 422}


@pytest.mark.parametrize(
    ("reply", "is_final"),
    [
        (b"5.4.5 Daily user sending quota exceeded", False),
        (b"5.7.1 Account suspended", False),
        (b"5.7.1 <credits@example.com> looks like spam", True),
        (b"5.2.2 Mailbox quota exceeded", True),
        (b"5.3.4 Message size exceeds fixed limit", True),
    ],
)
def test_an_smtp_reply_about_the_account_is_temporary_at_any_command(reply, is_final):
    blames_message = reply.startswith(b"5.3.4")

    assert is_permanent(SMTPSenderRefused(554, reply, "ann")) == blames_message
    assert is_permanent(SMTPRecipientsRefused({"ann": (554, reply)})) == is_final
    assert is_permanent(SMTPDataError(554, reply)) == blames_message


def test_exchanges_daily_limit_is_temporary():
    reply = b"5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException"

    assert not is_permanent(SMTPDataError(554, reply))


def test_a_reply_about_the_recipients_account_is_permanent():
    assert is_permanent(SMTPRecipientsRefused({"ann": (550, b"5.2.1 This account is disabled")}))


def test_ses_throttling_is_temporary_despite_its_http_status():
    response = {"Error": {"Code": "Throttling"}}

    assert not is_permanent(exceptions.AnymailAPIError(status_code=400, response=response))


@pytest.mark.parametrize(
    "kind",
    [
        exceptions.AnymailRecipientsRefused,
        exceptions.AnymailSerializationError,
        exceptions.AnymailUnsupportedFeature,
    ],
)
def test_a_message_that_anymail_cannot_send_is_a_permanent_error(kind):
    assert is_permanent(kind("No"))
