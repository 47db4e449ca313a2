"""``manage.py pgjobs_pause``: pause queues."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any

from ...administration.operations import pause
from ..arguments import instant
from ..queue_command import QueueCommand
from ..shell_user import shell_user


class Command(QueueCommand):
    help = "Pause queues: no new jobs start, but running jobs continue."
    participle = "paused"
    unchanged = "already paused"

    def add_arguments(self, parser: ArgumentParser) -> None:
        super().add_arguments(parser)
        parser.add_argument("--until", type=instant, help="Resume automatically at this time.")

    def apply(self, queue: str, options: dict[str, Any]) -> bool:
        return pause(shell_user(), queue, reason=options["reason"], until=options["until"])
