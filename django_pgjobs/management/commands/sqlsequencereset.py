"""Django's ``sqlsequencereset``, extended to our sequences that don't belong to an auto field."""

from __future__ import annotations

from typing import Any

from django.apps import AppConfig
from django.core.management.commands import sqlsequencereset


class Command(sqlsequencereset.Command):
    """Print the SQL that resets sequences. The output for other apps is unchanged."""

    def handle_app_config(self, app_config: AppConfig, **options: Any) -> Any:
        statements = super().handle_app_config(app_config, **options)
        if app_config.label != "django_pgjobs":
            return statements
        return f"{statements}\nSELECT pgjobs_advance_sequences();"
