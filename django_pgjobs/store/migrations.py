"""Load migrations, and tell whether a query failed because ``migrate`` has not run yet."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache, lru_cache
from threading import Lock
from time import monotonic
from typing import TYPE_CHECKING, Final

from django.apps import apps
from django.db import DEFAULT_DB_ALIAS, router
from django.db.migrations.loader import MigrationLoader

from .connections.failures import MISSING_SCHEMA
from .connections.outages import find_failed_connection
from .connections.sessions import SessionOptions, connect
from .execute import Executor, run

if TYPE_CHECKING:
    from django.db.migrations import Migration


_importing: Final = Lock()


def find_missing_migration(chain: Iterable[BaseException]) -> str | None:
    """Return an unapplied migration, as ``app.name``, if that may explain one of the errors."""
    for error in chain:
        # If the query lacked part of the schema, such as a table, ask the database that it ran on.
        if not isinstance(error.__cause__, MISSING_SCHEMA):
            continue
        if connection := find_failed_connection(error):
            return _find_unapplied(connection.alias, int(monotonic()))
    return None


def list_applied_migrations(connection: Executor) -> set[tuple[str, str]]:
    """Return the app label and name of each applied migration."""
    return set(run(connection, "handlers/list_applied_migrations", {}))


@lru_cache(maxsize=16)
def _find_unapplied(alias: str, _second: int) -> str | None:
    """Return the first migration that a database lacks, if any.

    A whole backlog fails at once, so the answer is cached. ``_second`` makes the cache expire.
    """
    try:
        # The handler's own connection may be in a failed transaction, or in another thread.
        with connect(alias, "pgjobs inquiry", SessionOptions(keeps_state=False)) as connection:
            applied = list_applied_migrations(connection)
        for key, migration in _load_migrations().items():
            # A squashed migration also counts as applied if all those that it replaces are.
            is_applied = key in applied or applied.issuperset(migration.replaces or [key])
            if not is_applied and _belongs_in(alias, migration.app_label, applied):
                return str(migration)
    except Exception:
        # Django may not manage this database, and a migration or a router can raise anything.
        return None
    # Fall back to the default database. This one may be a replica, which gets its schema from
    # elsewhere, or may have no migration record yet for a new app.
    return None if alias == DEFAULT_DB_ALIAS else _find_unapplied(DEFAULT_DB_ALIAS, _second)


def _belongs_in(alias: str, app: str, applied: set[tuple[str, str]]) -> bool:
    """Return whether the project migrates an app in a database."""
    if not _may_migrate(alias, app):
        return False
    # Without a router, every app is allowed everywhere, even in another project's database. So
    # also require that this app or ours has been migrated there, that it is the default database,
    # or that a router keeps the app out of the default one.
    is_in_use = any(label in {app, "django_pgjobs"} for label, _ in applied)
    return is_in_use or alias == DEFAULT_DB_ALIAS or not _may_migrate(DEFAULT_DB_ALIAS, app)


def _may_migrate(alias: str, app: str) -> bool:
    if models := list(apps.get_app_config(app).get_models()):
        return any(router.allow_migrate_model(alias, model) for model in models)
    return router.allow_migrate(alias, app)


@cache
def _load_migrations() -> dict[tuple[str, str], Migration]:
    nodes = ThreadSafeLoader(None).graph.nodes
    return {key: migration for key in sorted(nodes) if (migration := nodes[key])}


# Load the project's migrations from any thread, as a worker does for each of its shards.


class ThreadSafeLoader(MigrationLoader):
    """A MigrationLoader that imports under a lock.

    Django's loader reloads each package of migrations, which breaks another thread's import.
    """

    def load_disk(self) -> None:
        # The lock doesn't cover the query for applied migrations, which hangs if a shard is down.
        with _importing:
            super().load_disk()
