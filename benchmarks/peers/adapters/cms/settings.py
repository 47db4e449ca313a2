"""The shop's settings, with the apps of a content management system."""

from __future__ import annotations

import os

from ..shop import settings as shop
from ..shop.settings import *  # noqa: F403

INSTALLED_APPS = [
    *shop.INSTALLED_APPS,
    __package__,
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.messages",
    "django.contrib.postgres",
    "django.contrib.sessions",
    "django.contrib.staticfiles",
    "allauth",
    "allauth.account",
    "rest_framework",
    "taggit",
    "wagtail",
    "wagtail.admin",
    "wagtail.contrib.forms",
    "wagtail.contrib.redirects",
    "wagtail.documents",
    "wagtail.embeds",
    "wagtail.images",
    "wagtail.search",
    "wagtail.sites",
    "wagtail.snippets",
    "wagtail.users",
]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "allauth.account.middleware.AccountMiddleware",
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
ROOT_URLCONF = f"{__package__}.urls"
STATIC_URL = "/static/"
WAGTAILADMIN_BASE_URL = "http://localhost"

PGJOBS = {"JOB_MODULES": [f"{__package__}.tasks"]}
if os.environ["BENCHMARK_CASE"] == "fresh-processes":
    PGJOBS["PROCESS_MAX_JOBS"] = 1
