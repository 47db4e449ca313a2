"""Settings of the outage tests. No lease expires, so that a dropped outcome leaves a job stuck."""

from __future__ import annotations

from datetime import timedelta

from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import DATABASES, INSTALLED_APPS
from tests.suite_settings import base_settings

INSTALLED_APPS = [*INSTALLED_APPS, "tests.outages.apps.OutagesConfig"]
DATABASES = {
    "default": {
        **DATABASES["default"],
        # Forked processes share these settings. Each finds its own proxy in PGPORT.
        "PORT": "",
        "OPTIONS": {"sslmode": "disable", "gssencmode": "disable"},
    }
}
PGJOBS = {
    **base_settings(),
    "CELERY_APP": "tests.outages.jobs.app",
    "LEASE_DURATION": timedelta(minutes=5),
    "HEARTBEAT_INTERVAL": timedelta(seconds=0.25),
    "REAPER_INTERVAL": timedelta(seconds=0.5),
    "POLL_INTERVAL": timedelta(seconds=0.1),
    "BACKOFF_BASE": timedelta(seconds=0.01),
    "PARTITIONS_AHEAD": 1,
    # With one slot, the handlers send their statements in the same order every time.
    "CONCURRENCY": 1,
    "PROCESS_CONCURRENCY": 1,
}
