from __future__ import annotations

import environ

SECRET_KEY = "for-tests-only"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgjobs"]
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "loggers": {"django_pgjobs": {"handlers": ["console"], "level": "WARNING"}},
}
# Some fields are named like secrets.
PGJOBS = {"JOB_MODULES": ["tests.published_models.jobs"], "SECRETS": "allow"}
