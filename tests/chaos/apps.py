"""App configuration of the chaos tests: declares their jobs."""

from __future__ import annotations

import logging
from datetime import timedelta
from importlib import import_module

from django.apps import AppConfig
from django.conf import settings


class ChaosConfig(AppConfig):
    """Registers the jobs, and applies a mutant if one is set."""

    name = "tests.chaos"
    label = "tests_chaos"

    def ready(self) -> None:
        """Make leadership expire as quickly as leases, and remove a guard."""
        from django_pgjobs.maintenance import maintainer

        from .mutants import apply_mutant

        maintainer.TERM = timedelta(seconds=3)
        if settings.CHAOS_STEPS:
            import_module("tests.chaos.workflows")
        if settings.CHAOS_MUTANT:
            apply_mutant(settings.CHAOS_MUTANT)


class NoOutcomes(logging.Filter):
    """Removes the lines about single jobs from the log."""

    def filter(self, record: logging.LogRecord) -> bool:
        """Return whether a record is about the process."""
        return not hasattr(record, "outcome")
