"""Decide whether ``migrate`` leaves our tables out of a PostgreSQL database that holds no jobs.

Such a database gets the tables if it can take them, because it may hold jobs under other
settings. If it can't, that is no reason to stop its other migrations.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from django.db import OperationalError, connections

from ..conf import get_shards
from ..store.connections.replicas import locate_alias
from ..store.ddl import created_names
from ._names import find_clashes, find_clashing_models, find_own_schema


def must_leave_out(alias: str, plan: Sequence[tuple[Any, bool]]) -> bool:
    """Return whether ``migrate`` should skip our migrations in a PostgreSQL database."""
    if alias in get_shards() or find_own_schema(connections[alias]) is not None:
        return False
    return (_was_left_out(plan) or _has_obstacle(alias)) and not _leads_to_jobs(alias)


def _was_left_out(plan: Sequence[tuple[Any, bool]]) -> bool:
    """Return whether the plan would alter the missing tables, without creating them first."""
    creates = [
        migration.initial and not backwards
        for migration, backwards in plan
        if migration.app_label == "django_pgjobs"
    ]
    return bool(creates) and not any(creates)


def _has_obstacle(alias: str) -> bool:
    """Return whether the database has another encoding than UTF-8, or uses one of our names."""
    connection = connections[alias]
    names = created_names()
    if find_clashes(connection, names) or find_clashing_models(alias, names):
        return True
    return bool(connection.connection.info.parameter_status("server_encoding") != "UTF8")


def _leads_to_jobs(alias: str) -> bool:
    """Return whether the alias is another way to a job database, such as one around a pooler."""
    here = locate_alias(alias)
    for shard in get_shards():
        # A test run creates only the databases that its tests use.
        with suppress(OperationalError):
            if here and (there := locate_alias(shard)) and here.shares_tables_with(there):
                return True
    return False
