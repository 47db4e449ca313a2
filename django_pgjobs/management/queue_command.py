"""Base class of commands that act on queues by their names: pause and resume."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any, ClassVar

from django.core.management.base import CommandError
from django.db import connections

from ..conf import get_settings
from ..definitions.registry import registry
from ..exceptions import OperationError
from ..store.monitoring.queues import read_queues
from ..suggestions import suggest
from .answers import add_json_option, as_json
from .preflight import require_schema
from .shard_command import ShardCommand


class QueueCommand(ShardCommand):
    """Acts on each of the named queues.

    Attributes:
        participle: what a queue is afterwards, such as "paused".
    """

    participle: ClassVar[str]

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("queue", nargs="+", help="Names of queues.")
        parser.add_argument("--reason", default="", help="Why; kept in the audit log.")
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        self._warn_of_unknown(options["queue"])
        try:
            changed = [name for name in options["queue"] if self.act_on(name, options)]
        except OperationError as error:
            raise CommandError(str(error)) from None
        unchanged = [name for name in options["queue"] if name not in changed]
        if options["json"]:
            self.stdout.write(as_json({self.participle: changed, "unchanged": unchanged}))
            return
        for name in options["queue"]:
            before = "" if name in changed else " before"
            self.stdout.write(f"{name}: {self.participle}{before}")

    def _warn_of_unknown(self, names: list[str]) -> None:
        """Point out typos. They are not refused: a queue may be paused before its first job."""
        settings = get_settings()
        in_use = read_queues(
            connections[settings.database], limit=1, silent_after=settings.silent_after
        )
        known = {queue.queue_name for queue in in_use} | {settings.default_queue}
        known |= {job.queue for job in registry if job.queue}
        for name in names:
            if name not in known:
                self.stderr.write(
                    f"No job declares the queue {name!r}, and none is pending or running there. "
                    f"{suggest(name, sorted(known))}"
                )

    def act_on(self, queue: str, options: dict[str, Any]) -> bool:
        """Act on one queue; return False if it was so before."""
        raise NotImplementedError
