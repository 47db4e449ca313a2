"""A project with every add-on. Only the app and the transport's setting name django-pgjobs."""

from __future__ import annotations

import os

import environ
from django_guid.integrations import CeleryIntegration

SECRET_KEY = "for-tests-only"
USE_TZ = True
TIME_ZONE = "UTC"
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
INSTALLED_APPS = [
    "django.contrib.contenttypes",
    "django.contrib.auth",
    "django_celery_beat",
    "django_celery_results",
    "django_guid",
    "django_structlog",
    "post_office",
    "django_pgjobs",
]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates"}]

CELERY_BROKER_TRANSPORT = "django_pgjobs.celery:Transport"
CELERY_RESULT_BACKEND = "django-db"
CELERY_RESULT_EXTENDED = True

REDIS_URL = CELERY_REDBEAT_REDIS_URL = CELERY_SINGLETON_BACKEND_URL = os.environ["REDIS_URL"]
DJANGO_GUID = {"INTEGRATIONS": [CeleryIntegration()]}
DJANGO_STRUCTLOG_CELERY_ENABLED = True
POST_OFFICE = {
    "CELERY_ENABLED": True,
    "BACKENDS": {"default": "django.core.mail.backends.console.EmailBackend"},
}
