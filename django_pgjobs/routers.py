"""Database routing: a router for a separate job database, and two rules that need no router.

Whatever ``DATABASE_ROUTERS`` says, a running job doesn't read from a replica, and our tables are
left out of a database that holds no jobs and can't take them. These rules correct the routers'
answer, which a router can't do, so ``extend_routing`` wraps two methods of ``django.db.router``.
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from django.db import OperationalError, connections, router
from django.db.models import Model

from .conf import get_settings, get_shards
from .handler.context import running_job

_APP_LABEL = "django_pgjobs"

#: The PostgreSQL databases that ``migrate``, in this process, has left without our tables.
aliases_without_tables: Final[set[str]] = set()


class PgJobsRouter:
    """Routes the django-pgjobs models to ``PGJOBS["DATABASE"]``.

    Put it first in ``DATABASE_ROUTERS``, before any router that sends reads to a replica. It
    leaves the models of other apps to the next router, except that a running job reads them from
    the database that they are written to.
    """

    def db_for_read(self, model: type[Model], **hints: Any) -> str | None:
        """Read from the primary, because a replica may be stale."""
        alias = self.db_for_write(model, **hints)
        if alias is None and (job := running_job()):
            # The router of a read-only model may raise an exception to refuse writes.
            with suppress(Exception):
                return _find_primary(model, hints, job.id)
        return alias

    def db_for_write(self, model: type[Model], **hints: Any) -> str | None:
        """Return the database to write ``model`` to."""
        if model._meta.app_label != _APP_LABEL:
            return None
        # A row stays on the shard from which it was read.
        origin: str | None = hints["instance"]._state.db if "instance" in hints else None
        return origin if origin in get_shards() else get_settings().database

    def allow_relation(self, first: Model, second: Model, **hints: Any) -> bool | None:
        """Return None: no model of django-pgjobs refers to a model of another app."""
        return None

    def allow_migrate(self, db: str, app_label: str, **hints: Any) -> bool | None:
        """Return whether to create the tables of ``app_label`` on ``db``."""
        return db in get_shards() if app_label == _APP_LABEL else None


def extend_routing() -> None:
    """Add our two rules to Django's routing. Calling this again changes nothing."""
    router.db_for_read = _choose_for_read  # type: ignore[method-assign]
    router.allow_migrate = _allow_migrate  # type: ignore[method-assign]


def _allow_migrate(db: str, app_label: str, **hints: Any) -> bool:
    if app_label == _APP_LABEL and db in connections:
        is_unfit = connections[db].vendor != "postgresql" or db in aliases_without_tables
        # A job database that is unfit must fail, with the reason.
        if is_unfit and db not in get_shards():
            return False
    return bool(type(router).allow_migrate(router, db, app_label, **hints))


def _choose_for_read(model: type[Model], **hints: Any) -> str:
    """Return the routers' choice, or in a running job the primary if they choose its replica."""
    alias: str = type(router).db_for_read(router, model, **hints)
    job = running_job()
    if job is None or not router.routers or _is_our_router_first():
        return alias
    try:
        primary: str = router.db_for_write(model, **hints)
    except Exception:
        # The router of a read-only model may raise an exception to refuse writes.
        return alias
    if primary == alias or not _is_replica(alias, primary):
        return alias
    return primary if _has_table(primary, model, job.id) else alias


def _is_our_router_first() -> bool:
    readers = (candidate for candidate in router.routers if hasattr(candidate, "db_for_read"))
    return isinstance(next(readers, None), PgJobsRouter)


def _is_replica(alias: str, primary: str) -> bool:
    # Every process imports this module, but only workers get here.
    from .store.connections.replicas import is_replica  # noqa: PLC0415

    if alias not in connections or primary not in connections:
        return False
    try:
        return is_replica(alias, primary)
    except OperationalError as error:
        # Either guess could return wrong rows unnoticed, but a job that fails is retried.
        error.add_note(
            f"django-pgjobs could not tell whether database {alias!r} is a replica of "
            f"{primary!r}. If it is, set DATABASES[{alias!r}]['TEST']['MIRROR'] = {primary!r}, "
            "and jobs will never connect to it."
        )
        raise


def _find_primary(model: type[Model], hints: dict[str, Any], job_id: int) -> str | None:
    """Return the database that a model is written to, or None if its table isn't there.

    A model may exist only in a read-only database, such as a data warehouse. Its reads must still
    go there, so None leaves them to the next router. The first case that applies decides:

    1. Migrations create the table in the write database: return that database.
    2. No router names a write database: return None.
    3. A query shows that the write database lacks the table: return None.
    4. Otherwise, return the write database.
    """
    primary = router.db_for_write(model, **hints)
    if _is_migrated(primary, model):
        return primary
    writers = [other for other in router.routers if hasattr(other, "db_for_write")]
    if not any(writer.db_for_write(model, **hints) for writer in writers):
        # No router has chosen this database. It is only Django's fallback, the default one.
        return None
    return primary if _has_table(primary, model, job_id) else None


def _is_migrated(alias: str, model: type[Model]) -> bool:
    return model._meta.managed and router.allow_migrate_model(alias, model)


def _has_table(primary: str, model: type[Model], job_id: int) -> bool:
    """Return whether a write database has a model's table.

    A router may send all writes to one database, even those of a warehouse's models. In doubt,
    assume the table: a missing one raises an error, but a stale read goes unnoticed.
    """
    with suppress(Exception):
        if not _is_migrated(primary, model):
            return not _lacks_table(primary, model._meta.db_table, job_id)
    return True


@lru_cache(maxsize=1024)
def _lacks_table(alias: str, table: str, _job_id: int) -> bool:
    """Return whether a database lacks a table. Cached per job: it may be created any time."""
    # Every process imports this module, but only workers get here.
    from .store.monitoring.server import has_table  # noqa: PLC0415

    connection = connections[alias]
    if connection.vendor != "postgresql":
        return False
    return not has_table(connection, connection.ops.quote_name(table))
