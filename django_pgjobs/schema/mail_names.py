"""The job names of queued email. They are stored and indexed, so they can never change."""

from __future__ import annotations

from typing import Final

EMAIL_JOB: Final = "django_pgjobs.mail.send_email"
BULK_EMAIL_JOB: Final = "django_pgjobs.mail.send_bulk_email"
EMAIL_JOBS: Final = (EMAIL_JOB, BULK_EMAIL_JOB)
