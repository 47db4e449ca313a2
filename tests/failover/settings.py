"""Settings of the failover processes: the documented recipe, with the default timeouts."""

from __future__ import annotations

import os

from tests.chaos.settings import *  # noqa: F403
from tests.chaos.settings import DATABASES
from tests.suite_settings import base_settings

INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgjobs"]

DATABASES["default"] |= {
    "HOST": "127.0.0.1,127.0.0.1",
    "PORT": os.environ["PGJOBS_FAILOVER_PORTS"],
    "CONN_MAX_AGE": 600,
    "CONN_HEALTH_CHECKS": True,
    "OPTIONS": {"target_session_attrs": "read-write", "connect_timeout": 3},
}

EMAIL_BACKEND = "django.core.mail.backends.filebased.EmailBackend"
EMAIL_FILE_PATH = os.environ["PGJOBS_FAILOVER_MAIL"]

PGJOBS = {
    **base_settings(),
    "JOB_MODULES": ["tests.chaos.jobs"],
    "ALERT_EMAILS": ["ops@example.com"],
    # The ledger's tokens are not secrets.
    "SECRETS": "allow",
}
