"""Settings of a worker that delivers to a test's SMTP server, with STARTTLS."""

from __future__ import annotations

import os

import django

from tests.acceptance.settings import *  # noqa: F403
from tools.machine import LOOPBACK

_port = int(os.environ["PGJOBS_TEST_SMTP_PORT"])
if django.VERSION >= (6, 1):
    _smtp = {"host": LOOPBACK, "port": _port, "username": "u", "password": "right"}
    MAILERS = {"default": {}, "real": {"OPTIONS": _smtp | {"use_tls": True}}}
else:
    EMAIL_HOST, EMAIL_PORT, EMAIL_USE_TLS = LOOPBACK, _port, True
    EMAIL_HOST_USER, EMAIL_HOST_PASSWORD = "u", "right"
