"""Settings of the driver."""

from __future__ import annotations

from datetime import timedelta

import environ

from tests.suite_settings import known_settings

SECRET_KEY = "for-tests-only"
USE_TZ = True
TIME_ZONE = "UTC"
DATABASES = {"default": environ.Env().db_url("DATABASE_URL") | {"CONN_MAX_AGE": None}}
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django_pgjobs",
    "tests.model",
]
LOGGING = {"version": 1, "loggers": {"django_pgjobs": {"level": "CRITICAL"}}}

PGJOBS = {
    **known_settings(),
    # No heartbeat renews the leases while a game advances the time.
    "LEASE_DURATION": timedelta(weeks=1000),
    # A game deletes history only when it draws that call.
    "HISTORY_RETENTION": timedelta(weeks=1000),
}
