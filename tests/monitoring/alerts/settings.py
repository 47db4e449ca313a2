"""Settings of processes that send mail to the test's server."""

from __future__ import annotations

import os

import django

from tests.acceptance.settings import *  # noqa: F403

_PORT = int(os.environ["PGJOBS_TEST_SMTP_PORT"])
if django.VERSION >= (6, 1):
    MAILERS = {
        "default": {
            "BACKEND": "django.core.mail.backends.smtp.EmailBackend",
            "OPTIONS": {"host": "127.0.0.1", "port": _PORT},
        }
    }
else:
    EMAIL_HOST, EMAIL_PORT = "127.0.0.1", _PORT
