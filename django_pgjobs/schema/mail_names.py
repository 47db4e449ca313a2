"""The names that queued email uses. They are stored, so they can never change."""

from __future__ import annotations

from collections.abc import Container
from typing import Final

EMAIL_JOB: Final = "django_pgjobs.mail.send_email"
BULK_EMAIL_JOB: Final = "django_pgjobs.mail.send_bulk_email"
EMAIL_JOBS: Final = (EMAIL_JOB, BULK_EMAIL_JOB)

EMAIL_BREAKER: Final = "django_pgjobs.mail"

#: How the fingerprints of refused emails start. They differ, so that each is muted separately.
UNKNOWN_ADDRESS: Final = "c637f52853319799"
REFUSED_RECIPIENT: Final = "d6121e2b2a009467"
REFUSED_MAIL: Final = "229915b3b461a350"
#: Likewise, for an email that the provider got three times without confirming it.
UNCONFIRMED_MAIL: Final = "7be04c1a95d2f368"


def is_sent_email(job_name: str, payload: Container[str]) -> bool:
    """Return whether a job is an email whose content was deleted, as it is after a delivery."""
    return job_name in EMAIL_JOBS and "content" not in payload


def is_unknown_address(fingerprint: str | None) -> bool:
    """Return whether an email was refused because its recipient's address doesn't exist."""
    return (fingerprint or "").startswith(UNKNOWN_ADDRESS)
