"""Health report: the health of all shards as JSON-ready data. An outage is a problem in it."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import psycopg
from django.core.management.base import CommandError

from ...conf import get_connection, get_settings
from ...shards import ask_each
from ...store.connections.outages import close_if_broken
from ...store.connections.sessions import SessionOptions, connect
from ..database.schema import first_line, require_usable_schema
from ..tenant_keys import tenant_labels_for_alerts
from .disruptions import find_write_problem
from .health import Health, read_health
from .named_tenants import find_hashed_tenants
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
            health = read_health(connection, settings)
            return health.as_dict() | problems_as_dict(_label_tenants(connection, health))
    except CommandError as error:
        return problems_as_dict([Problem(str(error), is_error=True)])
    except psycopg.Error as error:
        problem = f"The job tables cannot be read: {first_line(error)}. Run pgjobs_doctor."
        return problems_as_dict([Problem(problem, is_error=True)])


def _label_tenants(connection: psycopg.Connection[Any], health: Health) -> list[Problem]:
    """Return the problems with tenants' names or UUIDs in place of their hashed ids."""
    labels: dict[int, str] = {}
    # The role of a dashboard may not read the keys.
    with suppress(psycopg.errors.InsufficientPrivilege):
        labels = tenant_labels_for_alerts(connection, find_hashed_tenants(health.problems, health))
    return [problem.labeled(labels) if labels else problem for problem in health.problems]


def _combine_shards(shards: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Combine the health of all shards, with the keys that a probe checks at the top level."""
    return {
        "is_healthy": all(shard["is_healthy"] for shard in shards.values()),
        "problems": [f"{alias}: {text}" for alias in shards for text in shards[alias]["problems"]],
        "shards": shards,
    }
