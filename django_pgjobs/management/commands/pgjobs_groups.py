"""``manage.py pgjobs_groups``: create auth groups with permissions for jobs."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...administration.access.groups import make_groups
from ..output import add_json_option, write_result
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    help = (
        "Create the auth groups Job viewers, Job operators and Job administrators, or add their "
        "missing permissions after an upgrade."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        added = make_groups()
        lines = (f"{name}: {permissions} permissions added" for name, permissions in added.items())
        write_result(self.stdout, added, lines, options)
