"""The tour's project with all its packages, below a path."""

from __future__ import annotations

import os

from tests.tour.everyday import settings as everyday
from tests.tour.settings import *  # noqa: F403
from tests.tour.settings import DATABASES, INSTALLED_APPS

FORCE_SCRIPT_NAME = everyday.FORCE_SCRIPT_NAME
MEDIA_URL = everyday.MEDIA_URL
ROOT_URLCONF = everyday.ROOT_URLCONF
INSTALLED_APPS = [*INSTALLED_APPS, "tests.tour.everyday"]
DATABASES["default"]["CONN_MAX_AGE"] = None
CACHES = everyday.CACHES | {
    "memcached": {
        "BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache",
        "LOCATION": f"unix:{os.environ['TOUR_FOLDER']}/memcached.sock",
        "OPTIONS": {"timeout": 10},
    }
}
EVERYDAY_MODULES = [*everyday.EVERYDAY_MODULES, "tests.tour.shop.functions"]
