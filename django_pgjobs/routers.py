"""Database router, for projects with a read replica or a separate database for jobs."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from django.apps import apps
from django.db import connections, router
from django.db.models import Model

from .conf import get_settings, get_shards
from .definitions.attempts.context import running_job

_APP_LABEL = "django_pgjobs"


class PgJobsRouter:
    """Routes the django-pgjobs models to ``PGJOBS["DATABASE"]``.

    Put it first in ``DATABASE_ROUTERS``, before any router that sends reads to a replica. It
    leaves the models of other apps to the next router, except that with ``READ_FROM_PRIMARY`` a
    running job reads them from the database that they are written to.
    """

    def db_for_read(self, model: type[Model], **hints: Any) -> str | None:
        """Read from the primary, because a replica may be stale."""
        alias = self.db_for_write(model, **hints)
        if alias is None and running_job() and get_settings().read_from_primary:
            # The router of a read-only model may raise an exception to refuse writes.
            with suppress(Exception):
                return _primary_of(model, hints)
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


def _primary_of(model: type[Model], hints: dict[str, Any]) -> str | None:
    """Return the database that a model is written to, unless the model lives only in another."""
    routers = [other for other in router.routers if not isinstance(other, PgJobsRouter)]
    primary = router.db_for_write(model, **hints)
    if _is_migrated(model, primary):
        return primary
    if _ask(router.routers, "db_for_write", model, hints) is None:
        # Django falls back to the default database, which lacks the tables of a read-only one.
        return None
    # A router that sends all writes to one database also answers for read-only models.
    source = _ask(routers, "db_for_read", model, hints)
    return primary if source is None or _is_replica(source, primary, routers) else None


def _ask(
    routers: Iterable[object], method: str, model: type[Model], hints: dict[str, Any]
) -> str | None:
    """Return the first database that a router names, without Django's fallback."""
    for other in routers:
        if hasattr(other, method) and (alias := getattr(other, method)(model, **hints)):
            return str(alias)
    return None


def _is_migrated(model: type[Model], alias: str) -> bool:
    return model._meta.managed and router.allow_migrate_model(alias, model)


def _is_replica(alias: str, primary: str, routers: list[object]) -> bool:
    """Return whether ``alias`` may be a copy of ``primary``.

    In doubt it is: a missing table raises an error, but a stale read goes unnoticed.
    """
    options = connections.settings[alias]
    # A physical replica has its primary's name, unless a pooler gives it another.
    has_same_name = options["NAME"] == connections.settings.get(primary, {}).get("NAME")
    if has_same_name or options["TEST"]["MIRROR"] == primary:
        return True
    sources = _find_sources(primary, routers)
    return not sources or alias in sources


def _find_sources(primary: str, routers: list[object]) -> set[str]:
    """Return the databases from which the project reads the models that ``primary`` has."""
    sources = set()
    for model in apps.get_models():
        # A router may refuse a model, or need hints for it.
        with suppress(Exception):
            if router.db_for_write(model) == primary and _is_migrated(model, primary):
                sources.add(_ask(routers, "db_for_read", model, {}) or primary)
    return sources
