"""The environment has the addresses of the provider, and the play's own ``PGJOBS``."""

from __future__ import annotations

import json
import os

import django

from tests.settings import *  # noqa: F403
from tests.settings import INSTALLED_APPS, MIDDLEWARE
from tests.suite_settings import known_settings

INSTALLED_APPS = [app for app in INSTALLED_APPS if app != "tests.app"] + ["tests.incidents.shop"]
MIDDLEWARE = [name for name in MIDDLEWARE if not name.startswith("tests.")]
TASKS = {}
ALLOWED_HOSTS = ["127.0.0.1"]
LOGGING = {
    "version": 1,
    "formatters": {"timed": {"format": "%(asctime)s %(levelname)s %(message)s"}},
    "handlers": {"stderr": {"class": "logging.StreamHandler", "formatter": "timed"}},
    "root": {"handlers": ["stderr"], "level": "INFO"},
}

PROVIDER_URL = os.environ["SHOP_PROVIDER_URL"]
PGJOBS = known_settings() | {"ALERT_WEBHOOK_URL": f"{PROVIDER_URL}/alerts"}
PGJOBS |= json.loads(os.environ["INCIDENT_PGJOBS"])

if "tests.incidents.shop.unique_jobs" in PGJOBS.get("JOB_MODULES", ()):
    ROOT_URLCONF = "tests.incidents.shop.urls"

if os.environ["SHOP_MAIL"] == "api":
    _backend = "anymail.backends.resend.EmailBackend"
    _options = {"api_key": "for-tests-only", "api_url": f"{PROVIDER_URL}/"}
    ANYMAIL = {f"RESEND_{name.upper()}": value for name, value in _options.items()}
else:
    _backend = "django.core.mail.backends.smtp.EmailBackend"
    _port = int(os.environ["SHOP_SMTP_PORT"])
    _options = {"host": "127.0.0.1", "port": _port, "username": "shop", "password": "secret"}

if django.VERSION >= (6, 1):
    MAILERS = {
        "default": {"BACKEND": "django_pgjobs.mail.EmailBackend", "OPTIONS": {"using": "real"}},
        "real": {"BACKEND": _backend, "OPTIONS": _options},
    }
else:
    EMAIL_BACKEND = "django_pgjobs.mail.EmailBackend"
    PGJOBS["EMAIL_BACKEND"] = _backend
    EMAIL_HOST = "127.0.0.1"
    EMAIL_PORT = int(os.environ["SHOP_SMTP_PORT"])
    EMAIL_HOST_USER = "shop"
    EMAIL_HOST_PASSWORD = "secret"
