from __future__ import annotations

import environ

from tools.recommended import RECOMMENDED

SECRET_KEY = "for-tests-only"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgjobs"]
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
# Some fields are named like secrets.
PGJOBS = {**RECOMMENDED, "JOB_MODULES": ["tests.published_models.jobs"], "SECRETS": "allow"}
