"""A small project that runs on every release, and imports nothing else of the tests."""

from __future__ import annotations

import os
from datetime import timedelta

import environ

SECRET_KEY = "for-tests-only"
ALLOWED_HOSTS = ["testserver"]
ROOT_URLCONF = "urls"
STATIC_URL = "static/"
USE_TZ = True
TIME_ZONE = "UTC"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
INSTALLED_APPS = [
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "django_pgjobs",
    "payroll",
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ]
        },
    }
]
PGJOBS = {
    "POLL_INTERVAL": timedelta(seconds=0.1),
    "REAPER_INTERVAL": timedelta(seconds=0.5),
    "BACKOFF_BASE": timedelta(seconds=0.1),
}

# What a test adds or changes.
exec(os.environ.get("MORE_SETTINGS", ""))  # noqa: S102
