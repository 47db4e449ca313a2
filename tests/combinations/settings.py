"""Settings of the driver and its workers, with short intervals."""

from __future__ import annotations

import os
from datetime import timedelta

import environ

from tests.combinations.ledger import SEED
from tests.combinations.plan import draw_kinds
from tests.suite_settings import known_settings

SECRET_KEY = "for-tests-only"
USE_TZ = True
TIME_ZONE = "UTC"
DATABASES = {"default": environ.Env().db_url("DATABASE_URL") | {"CONN_MAX_AGE": None}}
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django_pgjobs",
    "tests.combinations",
    "tests.reports",
]

PGJOBS = {
    **known_settings(),
    # Handlers that wait for a release occupy their slots.
    "CONCURRENCY": 24,
    "LEASE_DURATION": timedelta(seconds=5),
    "HEARTBEAT_INTERVAL": timedelta(seconds=0.5),
    "REAPER_INTERVAL": timedelta(seconds=0.5),
    "POLL_INTERVAL": timedelta(seconds=0.1),
    "SHUTDOWN_TIMEOUT": timedelta(seconds=0.2),
    "BACKOFF_BASE": timedelta(seconds=0.1),
    "BACKOFF_CAP": timedelta(seconds=0.5),
    "JOB_RETENTION": {
        kind.name: timedelta(hours=1)
        for kind in draw_kinds(os.environ[SEED])
        if kind.has_retention
    },
    "SECRETS": "allow",
}
