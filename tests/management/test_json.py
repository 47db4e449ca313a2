"""JSON output, across all commands."""

from __future__ import annotations

from importlib import import_module
from pkgutil import iter_modules

import pytest

from django_pgjobs.management import commands

#: Two run until they are stopped, two print SQL, and one has only an exit code to report.
WITHOUT = {
    "pgjobs_worker",
    "pgjobs_maintain",
    "pgjobs_roles",
    "sqlsequencereset",
    "pgjobs_test_alert",
}


@pytest.mark.parametrize(
    "name", sorted({module.name for module in iter_modules(commands.__path__)} - WITHOUT)
)
def test_every_command_with_a_result_has_a_json_option(name):
    command = import_module(f"{commands.__name__}.{name}").Command()

    options = command.create_parser("manage.py", name).format_help()

    assert "--json" in options
