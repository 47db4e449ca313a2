"""Base class for the commands that take queue names: pause and resume."""

from __future__ import annotations

from argparse import ArgumentParser
from typing import Any, ClassVar

from django.db import connections

from ..conf import get_settings
from ..definitions.registry import registry
from ..observability.schema import require_schema
from ..store.monitoring.queues import read_queues
from ..suggestions import suggest
from .arguments import add_reason_option
from .output import add_json_option, write_result
from .shard_command import ShardCommand


class QueueCommand(ShardCommand):
    """Applies an action to each of the named queues.

    Attributes:
        participle: the word for a changed queue in the output, such as "paused".
        unchanged: the text for a queue that needed no change, such as "already paused".
    """

    participle: ClassVar[str]
    unchanged: ClassVar[str]

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("queue", nargs="+", help="One or more queue names.")
        add_reason_option(parser)
        add_json_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        require_schema(get_settings().database)
        names = options["queue"]
        self._warn_of_unknown(names)
        changed = [name for name in names if self.apply(name, options)]
        data = {self.participle: changed, "unchanged": [n for n in names if n not in changed]}
        lines = (f"{n}: {self.participle if n in changed else self.unchanged}" for n in names)
        write_result(self.stdout, data, lines, options)

    def _warn_of_unknown(self, names: list[str]) -> None:
        """Warn about likely typos. They're allowed: a queue can be paused before its first job."""
        settings = get_settings()
        in_use = read_queues(
            connections[settings.database], limit=1, unresponsive_after=settings.unresponsive_after
        )
        known = {queue.queue_name for queue in in_use} | {settings.default_queue}
        known |= {job.queue for job in registry if job.queue}
        for name in names:
            if name not in known:
                self.stderr.write(
                    f"Warning: no job declares queue {name!r}, and it has no pending or running "
                    f"jobs. {suggest(name, sorted(known))}"
                )

    def apply(self, queue: str, options: dict[str, Any]) -> bool:
        """Change one queue. Return False if it needed no change."""
        raise NotImplementedError
