"""``manage.py pgjobs_health``: print the health of the deployment as JSON."""

from __future__ import annotations

import json
import sys
from argparse import ArgumentParser
from typing import Any

import psycopg
from django.core.management.base import CommandError

from ...conf import get_settings
from ...observability.health import read_health
from ...shards import ask_each
from ...store.connections.sessions import SessionOptions, connect
from ..preflight import first_line, require_usable_schema
from ..shard_command import PrintingCommand, add_shard_option, chosen_shards


class Command(PrintingCommand):
    help = "Print the health of queues, workers and maintenance as JSON. Exits with 1 on problems."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_shard_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        shards = ask_each(_check, chosen_shards(options))
        health = _joined(shards) if get_settings().shards else shards[get_settings().database]
        self.stdout.write(json.dumps(health, indent=2))
        sys.exit(0 if health["is_healthy"] else 1)


def _check() -> dict[str, Any]:
    settings = get_settings()
    try:
        require_usable_schema(settings.database)
        with connect(
            settings.database, "pgjobs health", SessionOptions.from_settings(settings)
        ) as connection:
            return read_health(connection, settings).as_dict()
    except CommandError as error:
        return {"is_healthy": False, "problems": [str(error)]}
    except psycopg.Error as error:
        problem = f"The job tables cannot be read: {first_line(error)}. Run pgjobs_doctor."
        return {"is_healthy": False, "problems": [problem]}


def _joined(shards: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Combine the health of all shards, with the keys that a probe checks at the top level."""
    return {
        "is_healthy": all(shard["is_healthy"] for shard in shards.values()),
        "problems": [f"{alias}: {text}" for alias in shards for text in shards[alias]["problems"]],
        "shards": shards,
    }
