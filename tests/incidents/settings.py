"""Settings of a site. The environment has its mail server and its ``PGJOBS``."""

from __future__ import annotations

import json
import os

from tests.monitoring.alerts.settings import *  # noqa: F403
from tests.settings import INSTALLED_APPS, MIDDLEWARE
from tests.suite_settings import base_settings

INSTALLED_APPS = [app for app in INSTALLED_APPS if app != "tests.app"]
MIDDLEWARE = [name for name in MIDDLEWARE if not name.startswith("tests.")]
TASKS = {}
WSGI_APPLICATION = None
ALLOWED_HOSTS = ["127.0.0.1"]
PGJOBS = base_settings() | {"ALERT_EMAILS": ["ops@example.com"]}
PGJOBS |= json.loads(os.environ["INCIDENT_PGJOBS"])
LOGGING = {
    "version": 1,
    "formatters": {"timed": {"format": "%(asctime)s %(levelname)s %(message)s"}},
    "handlers": {"stderr": {"class": "logging.StreamHandler", "formatter": "timed"}},
    "root": {"handlers": ["stderr"], "level": "INFO"},
}
