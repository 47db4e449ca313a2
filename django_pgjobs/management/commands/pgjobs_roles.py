"""``manage.py pgjobs_roles``: print the GRANTs that each process needs."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_connection
from ...monitoring.database.schema import require_schema
from ..options import Many
from ..role_script import ROLES, explain_dropped_roles, role_script
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = (
        "Print an SQL script that grants existing database roles only the privileges they need. "
        "Example: manage.py pgjobs_roles --worker NAME | psql"
    )
    has_json_option = False

    def add_arguments(self, parser: ArgumentParser) -> None:
        for role, purpose in ROLES.items():
            parser.add_argument(
                f"--{role}",
                action=Many,
                may_be_empty=True,
                may_be_blank=True,
                metavar="NAME",
                help=f"A role that {purpose}. Separate several with commas.",
            )
        parser.add_argument(
            "--row-security",
            action="store_true",
            help="Add row-level security policies that limit the producer and reader roles to the "
            "tenant in app.tenant_id.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        names = {role: options[role] for role in ROLES if options[role]}
        if not names:
            raise CommandError(
                f"Specify at least one of {', '.join(f'--{role_name}' for role_name in ROLES)}."
            )
        require_schema()
        connection = get_connection()
        script = role_script(connection, names, has_row_security=options["row_security"])
        if options["row_security"]:
            for warning in explain_dropped_roles(connection, names):
                self.warn(warning)
        self.stdout.write(script)
