"""Settings of the project that the tests run.

``DATABASE_URL`` names the server. ``tests.plugin_database`` sets it when it is absent.
"""

from __future__ import annotations

from datetime import timedelta

import django
import environ

from tests.suite_settings import base_settings

env = environ.Env()

#: Django's, or its backport.
TASKS_FRAMEWORK = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"

SECRET_KEY = "for-tests-only"
DEBUG = False
ALLOWED_HOSTS = ["testserver", "localhost"]

DATABASES = {
    # The default is for tools that read settings and never connect, such as the type checker.
    "default": env.db_url("DATABASE_URL", default="postgres://postgres@127.0.0.1:5432/pgjobs"),
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

INSTALLED_APPS = [
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "django.contrib.staticfiles",
    "django_pgjobs",
    "tests.app",
]

PGJOBS = base_settings()

TASKS = {
    "default": {"BACKEND": "django_pgjobs.backend.PgJobsBackend", "QUEUES": ["default", "mail"]},
    "reports": {
        "BACKEND": "django_pgjobs.backend.PgJobsBackend",
        "QUEUES": [],
        "OPTIONS": {"max_attempts": 1, "timeout": timedelta(hours=1)},
    },
    "apart": {
        "BACKEND": "django_pgjobs.backend.PgJobsBackend",
        "OPTIONS": {"max_attempts": 1, "pool": "processes"},
    },
    "immediate": {"BACKEND": f"{TASKS_FRAMEWORK}.backends.immediate.ImmediateBackend"},
}

MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.common.CommonMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "tests.app.middleware.strict_policy",
]

ROOT_URLCONF = "tests.urls"
STATIC_URL = "static/"

TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ],
        },
    },
]

USE_TZ = True
TIME_ZONE = "UTC"

# The default hasher is slow on purpose, which would only delay logins.
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
