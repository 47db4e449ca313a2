"""Fresh reads: from the database of the jobs, and never from a replica or an ORM cache.

Workers write on connections of their own, so a cache can't learn that a row has changed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from django.apps import apps
from django.conf import settings
from django.db import models

from ..adapters.type_variables import TypeVar
from ..conf import get_settings

M = TypeVar("M", bound=models.Model, default=Any)
_Owner = TypeVar("_Owner", bound=models.Model)


class JobDatabaseManager(models.Manager[M]):
    """Reads from the database named by ``PGJOBS["DATABASE"]``, never from a replica or a cache."""

    _hints: dict[str, Any]

    # Django replaces a manager with a descriptor. This tells a type checker its model.
    if TYPE_CHECKING:

        def __get__(self, instance: None, owner: type[_Owner]) -> JobDatabaseManager[_Owner]: ...  # type: ignore[override]

    def contribute_to_class(self, cls: type[models.Model], name: str) -> None:
        super().contribute_to_class(cls, name)
        # For refresh_from_db() and deferred fields. In Meta, this would need a migration.
        cls._meta.base_manager_name = name

    def get_queryset(self) -> models.QuerySet[M]:
        queryset = super().get_queryset()
        # django-cacheops adds this method.
        if hasattr(queryset, "nocache"):
            queryset = queryset.nocache()
        if self._db:
            return queryset
        # A row is refreshed from the shard from which it was read.
        row = self._hints.get("instance")
        origin = row._state.db if isinstance(row, self.model) else None
        return queryset.using(origin or get_settings().database)


def exclude_from_cachalot() -> None:
    """Add this app to those that django-cachalot doesn't cache. It has no switch on a queryset."""
    excluded = getattr(settings, "CACHALOT_UNCACHABLE_APPS", None) or ()
    if apps.is_installed("cachalot") and "django_pgjobs" not in excluded:
        settings.CACHALOT_UNCACHABLE_APPS = (*excluded, "django_pgjobs")
