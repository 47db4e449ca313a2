"""Settings of the interruption tests. Only the test takes a lease away, and no retry is due."""

from __future__ import annotations

import os
import sysconfig
from datetime import timedelta

from sentry_sdk.integrations.django import DjangoIntegration
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.integrations.stdlib import StdlibIntegration
from sentry_sdk.integrations.threading import ThreadingIntegration

from tests.interruptions.cases import WAVE
from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import INSTALLED_APPS
from tests.suite_settings import base_settings

INSTALLED_APPS = [*INSTALLED_APPS, "tests.interruptions", "tests.reports"]
#: jobs.py connects the receivers that suit each pool.
OBSERVE_ALL_SIGNALS = False
#: The pool reference advises against two of Sentry's features on this build.
IS_FREE_THREADED = bool(sysconfig.get_config_var("Py_GIL_DISABLED"))
#: These wrap what the handlers use. The observer's transport sends nothing.
SENTRY_OPTIONS = {
    "integrations": [
        DjangoIntegration(signals_spans=not IS_FREE_THREADED),
        LoggingIntegration(event_level=None),
        StdlibIntegration(),
        ThreadingIntegration(),
    ],
    "disabled_integrations": [ThreadingIntegration()] if IS_FREE_THREADED else [],
    "traces_sample_rate": 1.0,
}
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates"}]
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"file": {"class": "logging.FileHandler", "filename": os.devnull}},
    "loggers": {"shop": {"handlers": ["file"], "level": "INFO", "propagate": False}},
}
PGJOBS = {
    **base_settings(),
    "JOB_MODULES": ["tests.interruptions.library_jobs"],
    "LEASE_DURATION": timedelta(minutes=5),
    # Each wave waits for its metrics, which a heartbeat writes.
    "HEARTBEAT_INTERVAL": timedelta(seconds=0.3),
    "POLL_INTERVAL": timedelta(seconds=0.1),
    "BACKOFF_BASE": timedelta(days=1000),
    "BACKOFF_CAP": timedelta(days=1000),
    "SHUTDOWN_TIMEOUT": timedelta(seconds=0.1),
    "TIMEOUT_GRACE": timedelta(seconds=float(os.environ["PGJOBS_INTERRUPTIONS_GRACE"])),
    # The worker exits when more than half of its threads are abandoned.
    "CONCURRENCY": 2 * WAVE["threads"],
    "PROCESS_CONCURRENCY": WAVE["processes"],
}
