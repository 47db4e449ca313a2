"""``manage.py pgjobs_groups``: make groups of users with permissions for jobs."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...administration.groups import make_groups
from ..answers import add_json_option, write_answer
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    """Make the groups, or complete them after an upgrade."""

    help = "Make the groups Job viewers, Job operators and Job administrators."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        added = make_groups()
        lines = (f"{name}: {permissions} permissions added" for name, permissions in added.items())
        write_answer(self.stdout, added, lines, options)
