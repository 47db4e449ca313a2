"""The test project with Grappelli as the theme of its admin."""

from __future__ import annotations

from tests import settings
from tests.settings import *  # noqa: F403

INSTALLED_APPS = ["grappelli", *settings.INSTALLED_APPS]

# The theme's own scripts and styles are inline.
MIDDLEWARE = [name for name in settings.MIDDLEWARE if not name.endswith("strict_policy")]

ROOT_URLCONF = "tests.browser.grappelli_urls"
