"""Production settings: gzip, ATOMIC_REQUESTS, encryption, and hashed static files on a CDN."""

from __future__ import annotations

from tests.settings import *  # noqa: F403
from tests.settings import DATABASES, TEMPLATES, env
from tests.suite_settings import base_settings

ALLOWED_HOSTS = ["127.0.0.1"]
DATABASES = {"default": {**DATABASES["default"], "ATOMIC_REQUESTS": True}}
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.staticfiles",
    "django_pgjobs",
]
MIDDLEWARE = ["django.middleware.gzip.GZipMiddleware"]
ROOT_URLCONF = "tests.output.site"
TEMPLATES = [{**TEMPLATES[0], "OPTIONS": {}}]

STATIC_URL = env("SITE_CDN")
STATIC_ROOT = env("SITE_STATIC_ROOT")
STATICFILES_DIRS = [env("SITE_LIBRARIES")]
STORAGES = {
    "staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.ManifestStaticFilesStorage"}
}

PGJOBS = base_settings() | {
    "JOB_MODULES": [ROOT_URLCONF],
    "ENCRYPTION_KEYS": [env("SITE_KEY")],
}
