"""Settings of the kill test's processes: short leases, and few apps for a quick start."""

from __future__ import annotations

from datetime import timedelta

from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import DATABASES
from tests.suite_settings import known_settings

DATABASES = {"default": DATABASES["default"] | {"CONN_MAX_AGE": 60}}
PGJOBS = known_settings() | {
    "CELERY_APP": "tests.celery.kills.tasks.app",
    "LEASE_DURATION": timedelta(seconds=3),
    "HEARTBEAT_INTERVAL": timedelta(seconds=0.5),
    "REAPER_INTERVAL": timedelta(seconds=0.5),
    "POLL_INTERVAL": timedelta(seconds=0.1),
    "BACKOFF_BASE": timedelta(seconds=0.1),
    "BACKOFF_CAP": timedelta(seconds=1),
}
