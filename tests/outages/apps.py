"""App configuration of the outage tests."""

from __future__ import annotations

import os
from contextlib import suppress
from importlib import import_module
from pathlib import Path

from django.apps import AppConfig
from django.db.migrations.loader import MigrationLoader

from tests.ledger import VARIABLE


class OutagesConfig(AppConfig):
    name = "tests.outages"
    label = "tests_outages"

    def ready(self):
        """Save the time that a run would spend on pauses, and on imports after each fork."""
        from django_pgjobs.maintenance import maintainer
        from django_pgjobs.management import preflight
        from django_pgjobs.worker import listener, outages

        maintainer._RETRY = preflight._FIRST_PAUSE = 0.02
        outages.choose_backoff_seconds.__kwdefaults__["first"] = 0.02
        listener._LONGEST_WAIT = 0.1
        maintainer.Maintainer._run_pass = skipping_intervals(maintainer.Maintainer._run_pass)
        for name in (
            "celery.running.lifecycle",
            "celery.results",
            "management.commands.pgjobs_maintain",
        ):
            import_module(f"django_pgjobs.{name}")
        MigrationLoader(None)


def skipping_intervals(turn):
    """Make every service due when a file appears, which is cheaper than a new process."""

    def wrapper(maintainer):
        with suppress(FileNotFoundError):
            Path(os.environ[VARIABLE]).with_name("due").unlink()
            maintainer._due.clear()
            maintainer._renew_at = 0.0
        return turn(maintainer)

    return wrapper
