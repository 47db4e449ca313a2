"""Settings of the driver and its workers. The intervals are those of a real site."""

from __future__ import annotations

from dataclasses import fields

import environ

from django_pgjobs.conf.defaults import NEWEST
from django_pgjobs.conf.values import PgJobsSettings
from tests.suite_settings import base_settings

SECRET_KEY = "for-tests-only"
USE_TZ = True
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django_pgjobs",
    "tests.fairness",
]

# An older revision gets the best settings that it knows.
_known = {field.name.upper() for field in fields(PgJobsSettings)}
_wanted = base_settings()
PGJOBS = {name: value for name, value in _wanted.items() if name in _known}
if "DEFAULTS" in _wanted:
    PGJOBS["DEFAULTS"] = NEWEST
