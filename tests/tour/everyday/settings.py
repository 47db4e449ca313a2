"""A site below a path, with Django alone. ``settings_with_packages`` adds the tour's packages."""

from __future__ import annotations

import decimal
import os
from pathlib import Path

import environ

from tests.suite_settings import base_settings

FOLDER = Path(os.environ["TOUR_FOLDER"])

SECRET_KEY = "tour"
FORCE_SCRIPT_NAME = "/shop"
STATIC_URL = "static/"
MEDIA_URL = "media/"
ROOT_URLCONF = "tests.tour.everyday.urls"
LANGUAGE_CODE = "en"
TIME_ZONE = "America/Chicago"
INSTALLED_APPS = ["django_pgjobs", "tests.tour.everyday"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates"}]
DATABASES = {"default": environ.Env().db() | {"CONN_MAX_AGE": None}}
CACHES = {
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": f"unix://{FOLDER}/redis.sock",
    },
    "local": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
}
PGJOBS = base_settings()

#: The modules whose ``FUNCTIONS`` are compared.
EVERYDAY_MODULES = ["tests.tour.everyday.functions"]

decimal.getcontext().rounding = decimal.ROUND_HALF_UP
decimal.DefaultContext.rounding = decimal.ROUND_HALF_UP
