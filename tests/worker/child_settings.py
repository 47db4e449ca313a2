"""Settings of a child process that loads as little as it can."""

from __future__ import annotations

from tests.suite_settings import base_settings

INSTALLED_APPS = ["tests.worker.child_jobs.ChildJobs"]
USE_I18N = False
PGJOBS = base_settings() | {"MIDDLEWARE": ["tests.worker.child_jobs.announce"]}
