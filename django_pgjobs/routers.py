"""Database router, for projects with a read replica or a separate database for jobs."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any

from django.db import connections, router
from django.db.models import Model

from .conf import get_settings, get_shards
from .definitions.attempts.context import running_job

_APP_LABEL = "django_pgjobs"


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
    if model._meta.managed and router.allow_migrate_model(primary, model):
        return primary
    writers = [other for other in router.routers if hasattr(other, "db_for_write")]
    if not any(writer.db_for_write(model, **hints) for writer in writers):
        # No router has chosen this database. It is only Django's fallback, the default one.
        return None
    # A router may send all writes to one database, even those of a warehouse's models. So look for
    # the table. In doubt, use the primary: a missing table raises an error, but a stale read goes
    # unnoticed.
    with suppress(Exception):
        if _lacks_table(primary, model._meta.db_table, job_id):
            return None
    return primary


@lru_cache(maxsize=1024)
def _lacks_table(alias: str, table: str, _job_id: int) -> bool:
    """Return whether a database lacks a table. Cached per job: it may be created any time."""
    # Every process imports this module, but only workers get here.
    from .store.monitoring.server import has_table  # noqa: PLC0415

    connection = connections[alias]
    if connection.vendor != "postgresql":
        return False
    return not has_table(connection, connection.ops.quote_name(table))
