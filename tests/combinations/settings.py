"""Settings of the driver and its workers, with short intervals."""

from __future__ import annotations

import os
from datetime import timedelta

from tests.combinations.plan import SEED, draw_kinds
from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import DATABASES, INSTALLED_APPS
from tests.suite_settings import known_settings

TIME_ZONE = "UTC"
DATABASES = {"default": DATABASES["default"] | {"CONN_MAX_AGE": None}}
INSTALLED_APPS = [*INSTALLED_APPS, "tests.combinations", "tests.reports"]

PGJOBS = {
    **known_settings(),
    # Handlers that wait for a release occupy their slots.
    "CONCURRENCY": 24,
    "LEASE_DURATION": timedelta(seconds=5),
    "HEARTBEAT_INTERVAL": timedelta(seconds=0.5),
    "REAPER_INTERVAL": timedelta(seconds=0.5),
    "POLL_INTERVAL": timedelta(seconds=0.1),
    "SHUTDOWN_TIMEOUT": timedelta(seconds=0.2),
    "BACKOFF_BASE": timedelta(seconds=0.1),
    "BACKOFF_CAP": timedelta(seconds=0.5),
    "JOB_RETENTION": {
        kind.name: timedelta(hours=1)
        for kind in draw_kinds(os.environ[SEED])
        if kind.has_retention
    },
    "SECRETS": "allow",
}
