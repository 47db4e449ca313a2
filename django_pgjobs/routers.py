"""Database router, for projects whose jobs are not in the default database."""

from __future__ import annotations

from typing import Any

from django.db.models import Model

from .conf import get_settings, get_shards

_APP_LABEL = "django_pgjobs"


class PgJobsRouter:
    """Routes the django-pgjobs models to ``PGJOBS["DATABASE"]``.

    Put it first in ``DATABASE_ROUTERS``, before any router that sends reads to a replica. It
    leaves the models of other apps to the next router.
    """

    def db_for_read(self, model: type[Model], **hints: Any) -> str | None:
        """Read from the primary, because a replica may be stale."""
        return self.db_for_write(model, **hints)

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
