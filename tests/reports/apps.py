"""Start observing in every process of a site that asks for it."""

from __future__ import annotations

import os

from django.apps import AppConfig
from django.conf import settings

from tests.reports import observer


class ReportsConfig(AppConfig):
    name = "tests.reports"

    def ready(self):
        if observer.FOLDER in os.environ:
            observer.start(**getattr(settings, "SENTRY_OPTIONS", {}))
            if getattr(settings, "OBSERVE_ALL_SIGNALS", True):
                observer.connect()
