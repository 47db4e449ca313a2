"""Settings of the driver and its workers. The intervals are those of a real site."""

from __future__ import annotations

from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import INSTALLED_APPS
from tests.suite_settings import known_settings

INSTALLED_APPS = [*INSTALLED_APPS, "tests.fairness"]
PGJOBS = known_settings()
