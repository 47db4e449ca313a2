"""Settings of the kill test's processes: short leases, and few apps for a quick start."""

from __future__ import annotations

from datetime import timedelta

import environ

from tests.suite_settings import known_settings

SECRET_KEY = "for-tests-only"
USE_TZ = True
INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth", "django_pgjobs"]
DATABASES = {"default": {**environ.Env().db_url("DATABASE_URL"), "CONN_MAX_AGE": 60}}
PGJOBS = known_settings() | {
    "CELERY_APP": "tests.celery.kills.tasks.app",
    "LEASE_DURATION": timedelta(seconds=3),
    "HEARTBEAT_INTERVAL": timedelta(seconds=0.5),
    "REAPER_INTERVAL": timedelta(seconds=0.5),
    "POLL_INTERVAL": timedelta(seconds=0.1),
    "BACKOFF_BASE": timedelta(seconds=0.1),
    "BACKOFF_CAP": timedelta(seconds=1),
}
