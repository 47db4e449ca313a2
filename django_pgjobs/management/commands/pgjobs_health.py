"""``manage.py pgjobs_health``: print the health of the deployment as JSON."""

from __future__ import annotations

import json
import sys
from argparse import ArgumentParser
from typing import Any

from ...observability.health_report import report_health
from ..shard_command import PrintingCommand, add_shard_option, chosen_shards


class Command(PrintingCommand):
    help = "Print the health of queues, workers and maintenance as JSON. Exits with 1 on problems."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_shard_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        health = report_health(chosen_shards(options))
        self.stdout.write(json.dumps(health, indent=2))
        sys.exit(0 if health["is_healthy"] else 1)
