"""Settings of the soak test: the defaults, except that retries are due at once."""

from __future__ import annotations

from datetime import timedelta

from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import INSTALLED_APPS
from tests.suite_settings import base_settings

INSTALLED_APPS = [*INSTALLED_APPS, "tests.soak"]
PGJOBS = base_settings() | {"BACKOFF_BASE": timedelta(milliseconds=1)}
