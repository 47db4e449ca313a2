"""The names that queued email uses. They are stored, so they can never change."""

from __future__ import annotations

from typing import Final

EMAIL_JOB: Final = "django_pgjobs.mail.send_email"
BULK_EMAIL_JOB: Final = "django_pgjobs.mail.send_bulk_email"
EMAIL_JOBS: Final = (EMAIL_JOB, BULK_EMAIL_JOB)

EMAIL_BREAKER: Final = "django_pgjobs.mail"

#: The error class of an email to an address that doesn't exist.
UNKNOWN_ADDRESS: Final = "django_pgjobs.mail.delivery.UnknownAddress"
