"""App configuration: register checks, import each app's ``jobs`` module, write its schedules."""

from __future__ import annotations

from typing import Any

from django.apps import AppConfig
from django.apps import apps as current_apps
from django.apps.registry import Apps
from django.core.exceptions import ImproperlyConfigured
from django.db import connections, router
from django.db.models.signals import post_migrate, pre_migrate
from django.utils.module_loading import autodiscover_modules
from django.utils.translation import gettext_lazy as _

from . import compat


class PgJobsConfig(AppConfig):
    """Configuration of django-pgjobs."""

    name = "django_pgjobs"
    label = "django_pgjobs"
    verbose_name = _("Jobs")
    default_auto_field = "django.db.models.BigAutoField"

    def ready(self) -> None:
        # These need the app registry.
        from . import checks  # noqa: F401, PLC0415
        from .observability import logs  # noqa: F401, PLC0415

        if compat.HAS_TASKS:
            # It tells workers how to find tasks.
            from . import backend  # noqa: F401, PLC0415

        autodiscover_modules("jobs")
        if _has_outbox():
            from .outbox import jobs  # noqa: F401, PLC0415
        pre_migrate.connect(
            _make_tables, sender=self, dispatch_uid="django_pgjobs.apps._make_tables"
        )
        post_migrate.connect(
            _write_declarations, sender=self, dispatch_uid="django_pgjobs.apps._write_declarations"
        )


def _has_outbox() -> bool:
    from .conf import get_settings  # noqa: PLC0415

    try:
        return bool(get_settings().outbox)
    except ImproperlyConfigured:
        # The system checks say so.
        return False


def _make_tables(*, using: str, **kwargs: Any) -> None:
    """Make the tables where the project's tests run without migrations.

    Django would then make them of the models, which know nothing of the type, the sequences and
    the partitions. It leaves alone what is there.
    """
    # Only who migrates needs them.
    from django.db.migrations.loader import MigrationLoader  # noqa: PLC0415

    from .migrations._sql import make_tables  # noqa: PLC0415

    module, _ = MigrationLoader.migrations_module("django_pgjobs")
    if module is None and router.allow_migrate(using, "django_pgjobs"):
        make_tables(connections[using])


def _write_declarations(
    *, using: str, apps: Apps = current_apps, verbosity: int = 1, **kwargs: Any
) -> None:
    """Write a shard's number, and the declared schedules and hooks, after each ``migrate``."""
    # As ready(): these need the app registry.
    from .administration.declared_schedules import synchronise  # noqa: PLC0415
    from .conf import get_settings, get_shards  # noqa: PLC0415
    from .definitions.registry import registry  # noqa: PLC0415
    from .shards import on_shard  # noqa: PLC0415
    from .store.hooks import declare_hooks  # noqa: PLC0415
    from .store.shards import number_shard, read_shard_number  # noqa: PLC0415

    # Not after a backwards migration, nor after one of another database.
    settings = get_settings()
    if using not in get_shards() or not _has_schedules(apps):
        return
    if settings.shards and read_shard_number(connections[using]) is None:
        number_shard(connections[using], get_shards()[using].number)
    hooks = registry.hooks(
        queue=settings.default_queue, max_attempts=settings.default_max_attempts
    )
    declare_hooks(connections[using], hooks)
    with on_shard(using):
        changes = synchronise(registry)
    if verbosity and changes:
        print(f"  Schedules declared in code: {changes}")


def _has_schedules(apps: Apps) -> bool:
    try:
        model = apps.get_model("django_pgjobs", "CronSchedule")
    except LookupError:
        return False
    return any(field.name == "owner" for field in model._meta.get_fields())
