"""The settings of the acceptance tests, for a project that has not configured logging."""

from __future__ import annotations

from tests.acceptance.settings import *  # noqa: F403

LOGGING = {}
