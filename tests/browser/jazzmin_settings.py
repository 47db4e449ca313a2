"""The test project with Jazzmin as the theme of its admin."""

from __future__ import annotations

from tests import settings
from tests.settings import *  # noqa: F403

INSTALLED_APPS = ["jazzmin", *settings.INSTALLED_APPS]

# The theme's own scripts and styles are inline.
MIDDLEWARE = [name for name in settings.MIDDLEWARE if not name.endswith("strict_policy")]

# The tests must not load anything from another host.
JAZZMIN_SETTINGS = {"use_google_fonts_cdn": False}
