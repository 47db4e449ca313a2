"""Settings of the suite's processes."""

from __future__ import annotations

from datetime import timedelta

import environ

from tests.suite_settings import base_settings

SECRET_KEY = "for-tests-only"
USE_TZ = True
TIME_ZONE = "UTC"
INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth", "django_pgjobs"]
DATABASES = {"default": {**environ.Env().db_url("DATABASE_URL"), "CONN_MAX_AGE": 60}}
PGJOBS = base_settings() | {
    "CELERY_APP": "tests.celery.suite.app.app",
    "TIMEOUT_GRACE": timedelta(seconds=1),
    "SHUTDOWN_TIMEOUT": timedelta(seconds=1),
}
