"""Settings of a site with the admin, Django's tasks and queued mail."""

from __future__ import annotations

from base64 import urlsafe_b64encode

from .. import settings as common

SECRET_KEY = common.SECRET_KEY
LOGGING = common.LOGGING
DATABASES = common.DATABASES
USE_TZ = True
ALLOWED_HOSTS = ["testserver"]
INSTALLED_APPS = [
    "django_pgjobs",
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.messages",
    "django.contrib.sessions",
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
            ],
        },
    },
]
BENCHMARK_WEB = "benchmarks.width.web.Web"
ROOT_URLCONF = "benchmarks.width.urls"
STATIC_URL = "static/"
EMAIL_BACKEND = "django_pgjobs.mail.EmailBackend"
TASKS = {"default": {"BACKEND": "django_pgjobs.backend.PgJobsBackend"}}

PGJOBS = {
    **common.PGJOBS,
    "JOB_MODULES": ["benchmarks.width.jobs"],
    "EMAIL_BACKEND": "django.core.mail.backends.dummy.EmailBackend",
    "ENCRYPTION_KEYS": [urlsafe_b64encode(bytes(range(32))).decode()],
}
