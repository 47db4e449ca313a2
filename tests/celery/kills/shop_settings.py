"""Settings of the shop, with Django's default for connections."""

from __future__ import annotations

import os

from tests.rig.settings import *  # noqa: F403
from tests.rig.settings import INSTALLED_APPS

from . import settings

if "django-db" in os.environ["SHOP_CONF"]:
    INSTALLED_APPS = [*INSTALLED_APPS, "django_celery_results"]
# A lease must outlast a stall of a busy machine, which would count as a crash.
PGJOBS = settings.PGJOBS | {"CELERY_APP": None, "LEASE_DURATION": 60}
