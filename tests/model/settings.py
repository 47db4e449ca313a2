"""Settings of the driver."""

from __future__ import annotations

from datetime import timedelta

from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import DATABASES, INSTALLED_APPS
from tests.suite_settings import known_settings

TIME_ZONE = "UTC"
DATABASES = {"default": DATABASES["default"] | {"CONN_MAX_AGE": None}}
INSTALLED_APPS = [*INSTALLED_APPS, "tests.model"]
LOGGING = {"version": 1, "loggers": {"django_pgjobs": {"level": "CRITICAL"}}}

PGJOBS = {
    **known_settings(),
    # No heartbeat renews the leases while a game advances the time.
    "LEASE_DURATION": timedelta(weeks=1000),
    # A game deletes history only when it draws that call.
    "HISTORY_RETENTION": timedelta(weeks=1000),
}
