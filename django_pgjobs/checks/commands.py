"""The system checks of scheduled management commands.

The handler of such a job has the attributes ``pgjobs_command``, ``pgjobs_command_line`` and
``pgjobs_command_arguments``. Any other job lacks them, and passes these checks.
"""

from __future__ import annotations

import re
from argparse import PARSER, REMAINDER
from collections.abc import Iterator
from itertools import pairwise, takewhile
from typing import Any, Final

from django.conf import settings
from django.core.checks import CheckMessage, Error, Warning, register
from django.core.management import get_commands, load_command_class

from ..definitions.definition import JobDefinition
from ..definitions.discovery import has_cron_in_tasks_modules
from ..definitions.registry import registry
from ..parsing.suggestions import nearest

#: Matches the escaped and quoted text that a shell would leave as it is. Double quotes around a
#: variable or a command don't match, because a shell would still expand those.
_QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\$`]|\$(?![\w({]))*\"""")
_SHELL_SYNTAX: Final = re.compile(r"[|&;<>`]+|\$(?:[({]|\w+)")
_OPTION: Final = re.compile(r"(--[A-Za-z][\w-]*|-[A-Za-z])(?:=(.*))?")


@register()
def check_commands(**kwargs: Any) -> list[CheckMessage]:
    """Check each scheduled command's name and command line.

    The command isn't imported, because that could have side effects.
    """
    errors: list[CheckMessage] = []
    # Iterating over the registry imports the tasks modules, and peeking doesn't.
    definitions = registry if has_cron_in_tasks_modules() else registry.peek_definitions()
    for definition in definitions:
        errors += _check_command_exists(definition)
        errors += _check_shell_syntax(definition)
        errors += _check_settings_option(definition)
    return errors


@register(deploy=True)
def check_command_options(**kwargs: Any) -> list[CheckMessage]:
    """Warn of options that a command lacks. Only on deploy, because this imports the command."""
    return [
        Warning(
            f"The command has no option {option}, so each run will fail.",
            hint="Run the command with --help to see its options.",
            obj=f"Job {definition.name!r}",
            id="pgjobs.W034",
        )
        for definition in registry
        for option in _find_unknown_options(definition)
    ]


def _check_command_exists(definition: JobDefinition) -> list[CheckMessage]:
    command = getattr(definition.function, "pgjobs_command", None)
    if not isinstance(command, str) or command in get_commands():
        return []
    if close := nearest(command, list(get_commands())):
        hint = f"Did you mean {close!r}?"
    else:
        hint = "Pass what follows manage.py, and add its app to INSTALLED_APPS."
    return [
        Error(
            f"There is no management command {command!r}.",
            hint=hint,
            obj=f"Job {definition.name!r}",
            id="pgjobs.E030",
        )
    ]


def _check_shell_syntax(definition: JobDefinition) -> list[CheckMessage]:
    line = getattr(definition.function, "pgjobs_command_line", None)
    if not isinstance(line, str):
        return []
    match = _SHELL_SYNTAX.search(_QUOTED.sub(" ", line))
    if match is None:
        return []
    return [
        Error(
            f"There is no shell, so the command gets {match[0]!r} as plain text.",
            hint="Do that part in Python. If you mean the text, put it in single quotes.",
            obj=f"Job {definition.name!r}",
            id="pgjobs.E032",
        )
    ]


def _check_settings_option(definition: JobDefinition) -> list[CheckMessage]:
    return [
        Warning(
            f"--settings={value} has no effect: the command runs with its worker's settings.",
            hint="Remove it, and give the job a queue whose worker has those settings.",
            obj=f"Job {definition.name!r}",
            id="pgjobs.W033",
        )
        for option, value in _parse_options(definition)
        if option == "--settings" and value != settings.SETTINGS_MODULE
    ]


def _parse_options(definition: JobDefinition) -> Iterator[tuple[str, str]]:
    """Yield each option of a scheduled command, with what may be its value."""
    arguments = getattr(definition.function, "pgjobs_command_arguments", None)
    if not isinstance(arguments, tuple):
        return
    words = takewhile(lambda word: word != "--", arguments)
    for word, following in pairwise([*words, ""]):
        if match := _OPTION.fullmatch(word):
            yield match[1], match[2] or following


def _find_unknown_options(definition: JobDefinition) -> list[str]:
    """Return the options that a scheduled command is given, but doesn't accept.

    Only their names are compared: parsing the line would run converters, which may open files.
    """
    passed = [option for option, _value in _parse_options(definition)]
    if not passed:
        return []
    name = vars(definition.function)["pgjobs_command"]
    try:
        parser = load_command_class(get_commands()[name], name).create_parser("", name)
        actions = parser._actions
    except Exception:
        # It may not use argparse, or may need a library that only workers have.
        return []
    # A command with subcommands, or one that takes all remaining words, may accept any option.
    if any(action.nargs in {PARSER, REMAINDER} for action in actions):
        return []
    accepted = [option for action in actions for option in action.option_strings]
    # An option may be abbreviated.
    return [option for option in passed if not any(full.startswith(option) for full in accepted)]
