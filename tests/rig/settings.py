"""The smallest project, which starts quickly. A search adds its app and its ``PGJOBS``."""

from __future__ import annotations

import environ

SECRET_KEY = "for-tests-only"
USE_TZ = True
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgjobs"]
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
