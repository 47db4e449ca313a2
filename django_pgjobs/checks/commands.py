"""The system check of scheduled management commands."""

from __future__ import annotations

import re
from typing import Any, Final

from django.core.checks import CheckMessage, Error, Warning, register
from django.core.management import get_commands

from ..definitions.discovery import has_cron_in_tasks_modules
from ..definitions.registry import registry
from ..parsing.suggestions import nearest

#: What a shell would leave as it is. Between double quotes, it still expands variables.
_QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\$`]|\$(?![\w({]))*\"""")
_SHELL_SYNTAX: Final = re.compile(r"[|&;<>`]+|\$(?:[({]|\w+)")


@register()
def check_commands(**kwargs: Any) -> list[CheckMessage]:
    """Check each scheduled command's name and line. Importing it could have side effects."""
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
        line = getattr(definition.function, "pgjobs_command_line", None)
        if isinstance(line, str) and (found := _SHELL_SYNTAX.search(_QUOTED.sub(" ", line))):
            errors.append(
                Warning(
                    f"There is no shell, so the command gets {found[0]!r} as plain text.",
                    hint="Do that part in Python. If you mean the text, put it in single quotes.",
                    obj=f"Job {definition.name!r}",
                    id="pgjobs.W032",
                )
            )
    return errors
