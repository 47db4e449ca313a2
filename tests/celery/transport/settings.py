"""Settings of a project that runs its Celery tasks as jobs, with short leases."""

from __future__ import annotations

import json
import os

import environ

from tests.suite_settings import base_settings

SECRET_KEY = "for-tests-only"
USE_TZ = True
INSTALLED_APPS = [
    "django.contrib.contenttypes",
    "django.contrib.auth",
    "django_pgjobs",
    __package__,
]
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
DATABASES["default"] |= json.loads(os.environ.get("CELERY_TEST_DATABASE", "{}"))
for _alias, _url in json.loads(os.environ.get("PGJOBS_TEST_SHARD_URLS", "{}")).items():
    DATABASES[_alias] = environ.Env.db_url_config(_url)
    DATABASE_ROUTERS = ["django_pgjobs.routers.PgJobsRouter"]
MEDIA_ROOT = os.environ.get("CELERY_TEST_MEDIA", "")
PGJOBS = base_settings() | {
    "HEARTBEAT_INTERVAL": 0.5,
    "REAPER_INTERVAL": 0.2,
    "POLL_INTERVAL": 0.1,
    "BACKOFF_BASE": 0.1,
    **json.loads(os.environ.get("PGJOBS_TEST_DURATIONS", "{}")),
}
