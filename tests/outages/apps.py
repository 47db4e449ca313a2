"""App configuration of the outage tests."""

from __future__ import annotations

from django.apps import AppConfig


class OutagesConfig(AppConfig):
    name = "tests.outages"
    label = "tests_outages"

    def ready(self):
        """Shorten the pauses after an error, which would be most of a run's time."""
        from django_pgjobs.maintenance import maintainer
        from django_pgjobs.worker import outages

        maintainer._RETRY = 0.03
        outages.pause_after.__kwdefaults__["first"] = 0.02
