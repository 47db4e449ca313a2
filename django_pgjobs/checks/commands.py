"""The system check of scheduled management commands."""

from __future__ import annotations

from typing import Any

from django.core.checks import CheckMessage, Error, register
from django.core.management import get_commands

from ..definitions.discovery import has_cron_in_tasks_modules
from ..definitions.registry import registry
from ..parsing.suggestions import nearest


@register()
def check_commands(**kwargs: Any) -> list[CheckMessage]:
    """Check that each scheduled command exists. Importing it could have side effects."""
    errors: list[CheckMessage] = []
    for definition in registry if has_cron_in_tasks_modules() else registry.peek_definitions():
        command = getattr(definition.function, "pgjobs_command", None)
        if isinstance(command, str) and command not in get_commands():
            close = nearest(command, list(get_commands()))
            errors.append(
                Error(
                    f"There is no management command {command!r}.",
                    hint=f"Did you mean {close!r}?"
                    if close
                    else "Pass what follows manage.py, and add its app to INSTALLED_APPS.",
                    obj=f"Job {definition.name!r}",
                    id="pgjobs.E030",
                )
            )
    return errors
