"""``manage.py pgjobs_roles``: print the GRANTs that each process needs."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_connection
from ...observability.database.schema import require_schema
from ..role_script import ROLES, role_script
from ..shard_command import ShardCommand


class Command(ShardCommand):
    help = (
        "Print an SQL script that grants existing database roles only the privileges they need. "
        "Example: manage.py pgjobs_roles --worker NAME | psql"
    )
    has_json_option = False

    def add_arguments(self, parser: ArgumentParser) -> None:
        for role, purpose in ROLES.items():
            parser.add_argument(f"--{role}", metavar="NAME", help=f"The role that {purpose}.")
        parser.add_argument(
            "--row-security",
            action="store_true",
            help="Add row-level security policies that limit the producer and reader roles to the "
            "tenant in app.tenant_id.",
        )

    def handle(self, *args: Any, **options: Any) -> None:
        names = {role: options[role] for role in ROLES if options[role]}
        if not names:
            raise CommandError(f"Specify at least one of {', '.join(f'--{r}' for r in ROLES)}.")
        for role, name in names.items():
            if "," in name:
                raise CommandError(f"--{role} takes one role, not {name!r}. Run it for each.")
        require_schema()
        script = role_script(get_connection(), names, has_row_security=options["row_security"])
        self.stdout.write(script)
