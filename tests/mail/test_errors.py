"""Which errors of a provider reject a message permanently."""

from __future__ import annotations

from smtplib import SMTPDataError, SMTPRecipientsRefused, SMTPSenderRefused

import pytest
from anymail import exceptions

from django_pgjobs.mail.delivery import _is_permanent

CODES = range(200, 600)


@pytest.fixture
def configure():
    """These tests need neither the SMTP server nor the database."""


@pytest.mark.parametrize(
    ("error_of", "temporary"),
    [
        (lambda code: SMTPDataError(code, b"5.4.50 No"), set()),
        (lambda code: SMTPSenderRefused(code, b"No", "ann"), set()),
        (lambda code: SMTPRecipientsRefused({"ann": (550, b"No"), "bob": (code, b"No")}), {552}),
    ],
    ids=["data", "sender", "recipients"],
)
def test_smtp_codes_from_500_are_permanent_except_for_authentication(error_of, temporary):
    permanent = {code for code in CODES if _is_permanent(error_of(code))}

    assert permanent == set(range(500, 600)) - {530, 534, 535, 538} - temporary


def test_http_client_errors_are_permanent_except_for_credentials_and_load():
    errors = [exceptions.AnymailAPIError(status_code=code, response={}) for code in CODES]

    permanent = {error.status_code for error in errors if _is_permanent(error)}

    assert permanent == set(range(400, 500)) - {401, 402, 403, 408, 409, 425, 429}


def test_ses_throttling_is_temporary_despite_its_http_status():
    response = {"Error": {"Code": "Throttling"}}

    assert not _is_permanent(exceptions.AnymailAPIError(status_code=400, response=response))


@pytest.mark.parametrize(
    "kind",
    [
        exceptions.AnymailRecipientsRefused,
        exceptions.AnymailSerializationError,
        exceptions.AnymailUnsupportedFeature,
    ],
)
def test_a_message_that_anymail_cannot_send_is_a_permanent_error(kind):
    assert _is_permanent(kind("No"))
