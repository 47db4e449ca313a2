"""Settings of the chaos processes: all leases and timeouts are short."""

from __future__ import annotations

import os
from datetime import timedelta

from tests.settings import *  # noqa: F403
from tests.settings import DATABASES
from tests.suite_settings import known_settings

# No pages and no tasks: a process starts every second, and that is most of what a run costs.
INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django_pgjobs",
    "tests.chaos.apps.ChaosConfig",
    "tests.reports",
]
ROOT_URLCONF = None
MIDDLEWARE = []
TEMPLATES = []
TASKS = {}

DATABASES["default"]["OPTIONS"] = {"connect_timeout": 5}
DATABASES["default"]["CONN_MAX_AGE"] = int(os.environ.get("PGJOBS_CHAOS_CONN_MAX_AGE", "0"))

PGJOBS = {
    **known_settings(),
    "LEASE_DURATION": timedelta(seconds=3),
    "HEARTBEAT_INTERVAL": timedelta(seconds=0.5),
    "REAPER_INTERVAL": timedelta(seconds=0.5),
    "POLL_INTERVAL": timedelta(seconds=0.5),
    "SHUTDOWN_TIMEOUT": timedelta(seconds=2),
    "BACKOFF_BASE": timedelta(seconds=0.1),
    "BACKOFF_CAP": timedelta(seconds=1),
    "TIMEOUT_GRACE": timedelta(seconds=0.5),
    "CONCURRENCY": 8,
    "ASYNC_CONCURRENCY": 20,
    "PROCESS_CONCURRENCY": 1,
    # The ledger's tokens are not secrets.
    "SECRETS": "allow",
}

#: The mutant of this process, if any; see tests.chaos.mutants.
CHAOS_MUTANT = os.environ.get("PGJOBS_CHAOS_MUTANT", "")

#: Whether to declare the jobs with durable steps, which older revisions cannot import.
CHAOS_STEPS = "PGJOBS_CHAOS_STEPS" in os.environ

# Each record starts with a marker, to distinguish it from the lines of a traceback. Lines about
# single jobs are left out.
LOGGING = {
    "version": 1,
    "formatters": {"record": {"format": "@ %(asctime)s %(levelname)s %(message)s"}},
    "filters": {"no_outcomes": {"()": "tests.chaos.apps.NoOutcomes"}},
    "handlers": {
        "stderr": {
            "class": "logging.StreamHandler",
            "formatter": "record",
            "filters": ["no_outcomes"],
        }
    },
    "loggers": {"django_pgjobs": {"handlers": ["stderr"], "level": "INFO"}},
}
