"""``manage.py pgjobs_groups``: create auth groups with permissions for jobs."""

from __future__ import annotations

from typing import Any

from ...operations.access.groups import make_groups
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    help = (
        "Create the auth groups Job viewers, Job operators and Job administrators, or add their "
        "missing permissions after an upgrade."
    )

    def handle(self, *args: Any, **options: Any) -> None:
        added = make_groups()
        lines = (f"{name}: {permissions} permissions added" for name, permissions in added.items())
        self.write(added, lines, options)
