"""Settings of the soak test: the defaults, except that retries are due at once."""

from __future__ import annotations

from datetime import timedelta

import environ

from tests.suite_settings import base_settings

SECRET_KEY = "for-tests-only"
USE_TZ = True
INSTALLED_APPS = [
    "django.contrib.contenttypes",
    "django.contrib.auth",
    "django_pgjobs",
    "tests.soak",
]
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
PGJOBS = base_settings() | {"BACKOFF_BASE": timedelta(milliseconds=1)}
