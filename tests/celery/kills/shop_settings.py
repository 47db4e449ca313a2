"""Settings of the shop, with Django's default for connections."""

from __future__ import annotations

import os

import environ

from . import settings

SECRET_KEY = settings.SECRET_KEY
USE_TZ = True
INSTALLED_APPS = list(settings.INSTALLED_APPS)
if "django-db" in os.environ["SHOP_CONF"]:
    INSTALLED_APPS.append("django_celery_results")
DATABASES = {"default": environ.Env().db_url("DATABASE_URL")}
# A lease must outlast a stall of a busy machine, which would count as a crash.
PGJOBS = settings.PGJOBS | {"CELERY_APP": None, "LEASE_DURATION": 60}
