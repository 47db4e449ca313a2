"""``manage.py pgjobs_pause``: pause queues, job names or tenants."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...operations.actions import pause, pause_job
from ...operations.actions.tenant_caps import pause_tenant
from ..arguments import future
from ..interaction import add_no_input_option
from ..queue_command import QueueCommand


class Command(QueueCommand):
    help = "Pause queues, job names or tenants: no new jobs start, but running jobs continue."
    participle = "paused"
    unchanged = "already paused"
    apply_to_queue = staticmethod(pause)
    apply_to_job = staticmethod(pause_job)
    apply_to_tenant = staticmethod(pause_tenant)
    keywords = ("reason", "until")

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument(
            "--until",
            type=future,
            help="Resume automatically at this time, or after a duration such as 2h.",
        )
        add_no_input_option(parser)

    def note_unknown(self, options: dict[str, Any], message: str) -> None:
        super().note_unknown(options, message)
        if self.is_interactive(options):
            self.ask("Pause it anyway?")
