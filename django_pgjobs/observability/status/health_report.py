"""Health report: the health of all shards as JSON-ready data. An outage is a problem in it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import psycopg
from django.core.management.base import CommandError

from ...conf import get_connection, get_settings
from ...shards import ask_each
from ...store.connections.sessions import SessionOptions, connect
from ...store.outages import close_if_broken
from ..database.schema import first_line, require_usable_schema
from .disruptions import find_write_problem
from .health import read_health
from .problems import Kind, Problem, problems_as_dict


def report_health(aliases: Iterable[str] | None = None) -> dict[str, Any]:
    """Return the health of these shards, by default of all."""
    shards = ask_each(_check_shard, aliases)
    return _combine_shards(shards) if get_settings().shards else shards[get_settings().database]


def _check_shard() -> dict[str, Any]:
    settings = get_settings()
    # The schema is checked on Django's connection.
    close_if_broken(get_connection())
    try:
        require_usable_schema(settings.database)
        with connect(
            settings.database, "pgjobs health", SessionOptions.from_settings(settings)
        ) as connection:
            refusal = find_write_problem(connection)
            if refusal and refusal.kind is Kind.STANDBY:
                return problems_as_dict([refusal])
            return read_health(connection, settings).as_dict()
    except CommandError as error:
        return problems_as_dict([Problem(str(error), is_error=True)])
    except psycopg.Error as error:
        problem = f"The job tables cannot be read: {first_line(error)}. Run pgjobs_doctor."
        return problems_as_dict([Problem(problem, is_error=True)])


def _combine_shards(shards: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Combine the health of all shards, with the keys that a probe checks at the top level."""
    return {
        "is_healthy": all(shard["is_healthy"] for shard in shards.values()),
        "problems": [f"{alias}: {text}" for alias in shards for text in shards[alias]["problems"]],
        "shards": shards,
    }
