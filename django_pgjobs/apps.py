"""App configuration: registers checks, imports the job modules, syncs schedules."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import partial
from types import ModuleType
from typing import TYPE_CHECKING, Any

from django.apps import AppConfig
from django.conf import global_settings
from django.conf import settings as django_settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import CommandError
from django.db import connections, router
from django.db.models.signals import post_migrate, post_save, pre_migrate
from django.dispatch import receiver
from django.utils.autoreload import BaseReloader, autoreload_started

from .conf import PgJobsSettings, get_settings, get_shards
from .utils.translation import gettext_lazy as _

if TYPE_CHECKING:
    from .definitions.definition import JobDefinition


class PgJobsConfig(AppConfig):
    """Configuration of django-pgjobs."""

    name = "django_pgjobs"
    label = "django_pgjobs"
    verbose_name = _("Jobs")
    default_auto_field = "django.db.models.BigAutoField"

    @property
    def operations(self) -> ModuleType:
        """The operator actions, for ``job.cancel()`` and ``job.redrive()`` in a lower layer."""
        from . import operations  # noqa: PLC0415

        return operations

    def ready(self) -> None:
        # These need the app registry.
        from . import checks, loaddata  # noqa: F401, PLC0415
        from .celery import loading  # noqa: PLC0415
        from .celery.discovery import discover, find_definition  # noqa: PLC0415
        from .definitions import discovery  # noqa: PLC0415
        from .definitions.filtering.lookups import add_payload_lookups  # noqa: PLC0415
        from .definitions.registry import registry  # noqa: PLC0415
        from .definitions.tenancy.schedule_keys import keep_key_on_save  # noqa: PLC0415
        from .models import ActiveJob, CompletedJob, CronSchedule  # noqa: PLC0415
        from .models.jobs import JobQuerySet  # noqa: PLC0415
        from .monitoring import logs  # noqa: F401, PLC0415
        from .producer import web_requests  # noqa: F401, PLC0415
        from .routers import extend_routing  # noqa: PLC0415

        extend_routing()
        JobQuerySet._stored_names = registry.stored_names  # noqa: SLF001
        for model in (ActiveJob, CompletedJob, CronSchedule):
            add_payload_lookups(model)

        if _uses_tasks():
            # Importing it tells workers how to find django.tasks tasks.
            from . import backend  # noqa: F401, PLC0415

        if self.apps and self.apps.is_installed("dbbackup"):
            from .management.restores import connect_to_dbbackup  # noqa: PLC0415

            connect_to_dbbackup()

        settings = _settings_or_defaults()
        registry.discoverer = discover
        registry.finders.append(partial(find_definition, registry))
        registry.finders.insert(0, _find_email_job)
        loading.add_scheme()
        if settings.import_jobs_early:
            discovery.import_job_modules(settings.job_modules)
        else:
            discovery.import_job_modules_last(self, settings.job_modules)
        if settings.outbox:
            from .outbox import jobs  # noqa: F401, PLC0415
        if settings.email_options:
            # This declares the limits.
            from . import mail  # noqa: F401, PLC0415
        post_save.connect(keep_key_on_save, sender=CronSchedule, dispatch_uid=__name__)
        pre_migrate.connect(_before_migrate, sender=self, dispatch_uid=__name__)
        post_migrate.connect(_after_migrate, sender=self, dispatch_uid=__name__)


# Not in ready(), which is never called if a models.py imports a job module that has a mistake.
@receiver(autoreload_started)
def _attach_to_reloader(sender: BaseReloader, **kwargs: Any) -> None:
    from .worker.runserver import attach_to_reloader  # noqa: PLC0415

    attach_to_reloader(sender)


def _find_email_job(name: str) -> JobDefinition | None:
    """Load an email job on demand, so that queued email survives a change of backend."""
    if not name.startswith("django_pgjobs.mail."):
        return None
    from .mail.delivery import send_bulk_email, send_email  # noqa: PLC0415

    return {job.name: job.definition for job in (send_email, send_bulk_email)}.get(name)


def _uses_tasks() -> bool:
    """Return whether the project configures ``django.tasks``. If not, no task can be a job."""
    if getattr(django_settings, "TASKS", None) == getattr(global_settings, "TASKS", None):
        return False
    # Imported only now, because this module imports django.tasks.
    from .adapters import compat  # noqa: PLC0415

    return compat.HAS_TASKS


def _settings_or_defaults() -> PgJobsSettings:
    try:
        return get_settings()
    except ImproperlyConfigured:
        # The system checks report this.
        return PgJobsSettings()


def _before_migrate(
    *, using: str, plan: Sequence[Any] = (), verbosity: int = 1, **kwargs: Any
) -> None:
    """Reject models that clash with our table names; create our tables if migrations are off.

    When a project's tests run without migrations, Django creates tables from the models, which
    lack the enum, the sequences and the partitions. It skips tables that already exist.
    """
    # Only needed when migrating.
    from django.db.migrations.loader import MigrationLoader  # noqa: PLC0415

    from .migrations._dependencies import advise_on_error  # noqa: PLC0415
    from .migrations._names import find_clashing_models, names_taken_error  # noqa: PLC0415
    from .migrations._sql import make_tables  # noqa: PLC0415
    from .store.ddl import created_names  # noqa: PLC0415

    for alias in get_shards():
        # Until _after_migrate(), add advice to the error if a project's migration uses our tables
        # too early.
        if advise_on_error not in (wrappers := connections[alias].execute_wrappers):
            wrappers.insert(0, advise_on_error)
    if not _gets_our_tables(using, plan, verbosity):
        return
    to_unapply = [one for one, backwards in plan if backwards and one.app_label == "django_pgjobs"]
    if any(migration.initial for migration in to_unapply):
        _warn_of_unfinished_jobs(using)
    elif to_unapply:
        raise CommandError(
            f"The migrations of django_pgjobs go forward only, so {to_unapply[0].name} can't be "
            "unapplied. Nothing was changed. To roll back, leave them applied: the previous "
            "release works on this schema. To drop all jobs and tables, migrate to zero."
        )
    is_forwards = any(not backwards for _, backwards in plan)
    if is_forwards and (clashes := find_clashing_models(using, created_names())):
        raise names_taken_error(clashes)
    module, _ = MigrationLoader.migrations_module("django_pgjobs")
    if module is None:
        # The project has turned our migrations off, with MIGRATION_MODULES.
        make_tables(connections[using])


def _gets_our_tables(alias: str, plan: Sequence[Any], verbosity: int) -> bool:
    """Decide whether our migrations run in a database, and have Django's routing follow that."""
    # Only needed when migrating.
    from .migrations._aliases import must_leave_out  # noqa: PLC0415
    from .routers import aliases_without_tables  # noqa: PLC0415

    aliases_without_tables.discard(alias)
    if not router.allow_migrate(alias, "django_pgjobs"):
        return False
    if not must_leave_out(alias, plan):
        return True
    aliases_without_tables.add(alias)
    if verbosity:
        print(f"  Database {alias!r} holds no jobs and can't take their tables, so it gets none.")
    return False


def _warn_of_unfinished_jobs(alias: str) -> None:
    # These need the app registry.
    from .migrations._names import find_own_schema  # noqa: PLC0415
    from .models import ActiveJob  # noqa: PLC0415

    connection = connections[alias]
    if connection.vendor != "postgresql" or find_own_schema(connection) is None:
        return
    if count := ActiveJob.objects.using(alias).count():
        sys.stderr.write(
            f"Warning: unapplying django_pgjobs drops the unfinished jobs in database {alias!r} "
            f"({count:,}). They will never run.\n"
        )


def _after_migrate(*, using: str, verbosity: int = 1, **kwargs: Any) -> None:
    """Prepare a database once all of our migrations are applied.

    ``flush`` also sends this signal, without a plan.
    """
    # These need the app registry.
    from .migrations._dependencies import advise_on_error  # noqa: PLC0415
    from .migrations._sql import create_cached_plans  # noqa: PLC0415
    from .monitoring.database.schema import list_unapplied_migrations  # noqa: PLC0415

    for alias in get_shards():
        if advise_on_error in (wrappers := connections[alias].execute_wrappers):
            wrappers.remove(advise_on_error)
    is_flush = "plan" not in kwargs
    holds_jobs = using in get_shards()
    # A database that holds no jobs may hold them under other settings.
    gets_plans = not is_flush and router.allow_migrate(using, "django_pgjobs")
    if not (holds_jobs or gets_plans):
        return
    if not is_flush and list_unapplied_migrations(connections[using]):
        return
    if gets_plans:
        create_cached_plans(connections[using])
    if holds_jobs:
        _prepare_job_database(using, verbosity, is_flush=is_flush)
        _warn_of_changed_meanings(using, kwargs.get("plan"))


def _prepare_job_database(using: str, verbosity: int, *, is_flush: bool) -> None:
    """Store what no migration can know.

    A new database gets its shard number and its environment. Sequences that lag behind restored
    rows are advanced. The hooks, jobs and schedules that the code declares are stored.
    """
    # These need the app registry.
    from .definitions.declarations import list_declarations  # noqa: PLC0415
    from .definitions.registry import registry  # noqa: PLC0415
    from .migrations._names import find_own_schema  # noqa: PLC0415
    from .operations.schedules.declared_schedules import synchronize  # noqa: PLC0415
    from .producer.keys.former_names import job_aliases_json  # noqa: PLC0415
    from .shards import on_shard  # noqa: PLC0415
    from .store.enqueue import store_declarations  # noqa: PLC0415
    from .store.gates.hooks import declare_hooks  # noqa: PLC0415
    from .store.maintenance.restores import advance_sequences  # noqa: PLC0415
    from .store.operations.pauses import extend_job_pauses  # noqa: PLC0415

    settings = get_settings()
    connection = connections[using]
    if find_own_schema(connection) is None:
        raise CommandError(
            f"The django_pgjobs tables are not in the search_path of database {using!r}. If they "
            "are in a separate schema, set the search_path again: pg_dump does not copy it. "
            "See 'A separate schema' in the django-pgjobs documentation."
        )
    _number_new_shard(using, verbosity)
    _mark_environment(using, verbosity)
    # A flush leaves no rows for a sequence to lag behind.
    advanced = [] if is_flush else advance_sequences(connection)
    if verbosity and advanced:
        print(f"  Sequences advanced past the existing rows: {', '.join(advanced)}")
    hooks = registry.hooks(
        queue=settings.default_queue, max_attempts=settings.default_max_attempts
    )
    declare_hooks(connection, hooks)
    extend_job_pauses(connection, job_aliases_json())
    store_declarations(connection, list_declarations(registry))
    with on_shard(using):
        changes = synchronize(registry)
    if verbosity and changes:
        print(f"  Schedules declared in code: {changes}")


def _number_new_shard(alias: str, verbosity: int) -> None:
    """Store a shard's number in its database if it has none. The number is part of its job ids."""
    # This needs the app registry.
    from .store.shards.ids import FIRST_ID, number_shard, read_shard_number  # noqa: PLC0415

    connection = connections[alias]
    if not get_settings().shards or read_shard_number(connection) is not None:
        return
    number = get_shards()[alias].number
    number_shard(connection, number)
    if verbosity:
        print(
            f"  Database {alias!r} is now shard {number}, so its job ids jump to "
            f"{FIRST_ID + number}. A model that stores one needs a BigIntegerField."
        )


def _warn_of_changed_meanings(alias: str, plan: Sequence[Any] | None) -> None:
    """Print a warning of the stored keys and overrides whose meaning the code changes."""
    # This needs the app registry.
    from .monitoring.database.deploy_warnings import list_deploy_warnings  # noqa: PLC0415

    # django-tenants migrates each tenant's schema too, where its router excludes this app.
    if plan is None or not router.allow_migrate(alias, "django_pgjobs"):
        return
    for warning in list_deploy_warnings(alias):
        sys.stderr.write(f"Warning: {warning}\n")


def _mark_environment(alias: str, verbosity: int) -> None:
    """Record whose database this is, such as production's. Warn if it is a copy."""
    # These need the app registry.
    from .adapters.django_tests import is_test_run  # noqa: PLC0415
    from .operations.environment import mark_if_unmarked, store_origin_if_used  # noqa: PLC0415
    from .shards import on_shard  # noqa: PLC0415
    from .store.copies.environment import explain_environment_mismatch  # noqa: PLC0415

    # A test database belongs to no environment, and may be kept for a run with other settings.
    if is_test_run():
        return
    environment = get_settings().environment
    if problem := explain_environment_mismatch(connections[alias], alias, environment):
        # django-tenants migrates each tenant's schema too, where its router excludes this app.
        if router.allow_migrate(alias, "django_pgjobs"):
            sys.stderr.write(f"Warning: {problem}\n")
        return
    with on_shard(alias):
        is_marked = mark_if_unmarked()
        store_origin_if_used()
    if verbosity and is_marked:
        print(f"  Jobs now belong to the environment {environment!r}")
