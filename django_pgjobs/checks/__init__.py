"""System checks: errors ``pgjobs.E…``, warnings ``pgjobs.W…``; see docs/reference/checks.md."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import timedelta
from enum import Enum
from functools import partial
from importlib.util import find_spec
from typing import Any

from django.apps import apps
from django.conf import settings as django_settings
from django.core.checks import CheckMessage, Error, Tags, Warning, register
from django.core.exceptions import ImproperlyConfigured
from django.core.files.storage import storages
from django.db import connections, router
from django.urls import get_resolver
from django.utils.module_loading import import_string

from ..adapters.django_tests import is_test_run
from ..arguments.objects import classes_in
from ..arguments.signatures import parameter_annotation
from ..celery.moving import checks as celery_checks
from ..conf import find_function, get_settings, get_shards, has_valid_settings
from ..conf.strays import find_stray_settings
from ..cron import mistakes
from ..definitions.discovery import has_cron_in_tasks_modules
from ..definitions.privacy.keys import key_problem
from ..definitions.registry import registry
from ..definitions.tenancy.model import find_name_source
from ..handler.middleware import find_factory
from ..producer.guards.wrappers import is_wrapped
from ..shards import on_shard
from . import commands, job_settings, libraries, mail  # noqa: F401

_ROUTER_HINT = "Put 'django_pgjobs.routers.PgJobsRouter' first in DATABASE_ROUTERS."


@register()
def check_settings(**kwargs: Any) -> list[CheckMessage]:
    """Check the PGJOBS setting without connecting to a database."""
    try:
        settings = get_settings()
    except ImproperlyConfigured as error:
        return [Error(str(error), id="pgjobs.E001")]
    problems = _check_paths(find_factory, settings.middleware)
    for key, paths in (
        ("META_PROCESSORS", settings.meta_processors),
        ("OPERATOR_TENANTS", [settings.operator_tenants]),
        ("SHARD_OF_TENANT", [settings.shard_of_tenant]),
        ("CURRENT_TENANT", [settings.current_tenant]),
    ):
        named = [path for path in paths if path is not None]
        problems += _check_paths(partial(find_function, key), named)
    if settings.tenant_names is not None:
        problems += _check_paths(find_name_source, [settings.tenant_names])
    if settings.tracing is not None and find_spec("opentelemetry") is None:
        problems.append(
            Error(
                "PGJOBS['TRACING'] requires OpenTelemetry, which is not installed.",
                hint='This needs the "opentelemetry" extra: pip install opentelemetry-api',
                id="pgjobs.E007",
            )
        )
    if settings.encryption_keys and (problem := key_problem(settings.encryption_keys)):
        problems.append(Error(f"PGJOBS['ENCRYPTION_KEYS']: {problem}", id="pgjobs.E008"))
    problems += _check_outbox(settings.outbox)
    problems += _check_storage(settings.payload_storage)
    problems += _check_celery_app(settings.celery_app)
    problems += _check_retention(settings.history_retention)
    problems += _check_shards()
    if any(problem.is_serious() for problem in problems):
        return problems
    return problems + [problem for alias in get_shards() for problem in _check_routers(alias)]


@register()
def check_stray_settings(**kwargs: Any) -> list[CheckMessage]:
    """Refuse settings that were meant for PGJOBS, such as PGJOBS_CONCURRENCY."""
    return [
        Error(
            f"django-pgjobs ignores the setting {name}.",
            hint=f"Its settings are the keys of one dict. Write PGJOBS = {{{key!r}: …}}.",
            id="pgjobs.E013",
        )
        for name, key in find_stray_settings()
    ]


@register()
def check_decorators(**kwargs: Any) -> list[CheckMessage]:
    """Refuse a decorator above ``@job``, which workers don't call."""
    return [
        Error(
            "A decorator above @job applies to direct calls, but not when a worker runs the job.",
            hint="Move it below @job. Instead of transaction.atomic, use @job(atomic=True).",
            obj=f"Job {definition.name!r}",
            id="pgjobs.E014",
        )
        for definition in _definitions_to_check()
        if is_wrapped(definition)
    ]


def _definitions_to_check() -> Iterable[Any]:
    """Return the job definitions, but import the tasks modules only if they have a schedule.

    Otherwise only the jobs that are already loaded are checked. For the others, a mistake shows at
    the first enqueue.
    """
    return registry if has_cron_in_tasks_modules() else registry.peek_definitions()


@register()
def check_schemas(**kwargs: Any) -> list[CheckMessage]:
    """Warn of a parameter that gets a pydantic schema's dict instead of the annotated class."""
    return [
        Warning(
            f"The schema of {job.name} makes {name!r} a dict, but its annotation is a class.",
            hint="Annotate it as a dict, or remove schema= and pass instances.",
            id="pgjobs.W014",
        )
        for job in _definitions_to_check()
        if hasattr(job.schema, "model_dump") and not job.chunk
        for name in job.signature.parameters
        if any(
            not issubclass(annotated, Enum)
            for annotated in classes_in(parameter_annotation(job.function, name))
        )
    ]


@register(Tags.urls)
def check_import_paths(**kwargs: Any) -> list[CheckMessage]:
    """Warn of a job module that is imported by two paths, which usually happens in a view."""
    if getattr(django_settings, "ROOT_URLCONF", None):
        # Import the URLs, and with them the views.
        _ = get_resolver().urlconf_module
    if has_cron_in_tasks_modules():
        registry.discover()
    return [
        Warning(
            f"One file is imported as {usual} and as {copy}, so its jobs have two names, which "
            f"share no unique keys or concurrency. Only the schedules of {usual} are used.",
            hint=f"Import it only as {usual}. If jobs are waiting under the other name, add that "
            "to former_names.",
            id="pgjobs.W013",
        )
        for copy, usual in sorted(registry.peek_duplicate_modules().items())
    ]


@register()
def check_celery_settings(**kwargs: Any) -> list[CheckMessage]:
    """Check the Celery app, if it sends its tasks through our transport."""
    return celery_checks.list_problems(imports_tasks=False)


@register(celery_checks.TASKS_TAG, deploy=True)
def check_celery_tasks(**kwargs: Any) -> list[CheckMessage]:
    """Check the Celery app's tasks, but only on deploy: they may need the workers' libraries."""
    return celery_checks.list_task_problems()


def _check_retention(retention: timedelta | None) -> list[CheckMessage]:
    if retention == timedelta(0) and _is_bare_zero(
        django_settings.PGJOBS.get("HISTORY_RETENTION")
    ):
        return [
            Warning(
                "PGJOBS['HISTORY_RETENTION'] is 0, so the job history, including dead jobs, is "
                "deleted within a day.",
                hint='To keep it forever, write None. If you mean zero, write "0 days".',
                id="pgjobs.W005",
            )
        ]
    if not retention or retention >= timedelta(hours=1):
        return []
    return [
        Warning(
            f"PGJOBS['HISTORY_RETENTION'] is only {retention.total_seconds():g} seconds, so "
            "the job history, including dead jobs, is deleted almost at once.",
            hint='A number without a unit means seconds, and "m" means minutes. Write "30 days".',
            id="pgjobs.W005",
        )
    ]


def _is_bare_zero(value: object) -> bool:
    """Return whether a duration is a zero without a unit, which means "forever" in other tools."""
    return str(value).strip() in {"0", "0.0"}


def _check_shards() -> list[CheckMessage]:
    problems: list[CheckMessage] = []
    for alias, shard in get_shards().items():
        problems += _check_database("SHARDS" if shard.number else "DATABASE", alias)
        if shard.settings.listen_database is not None:
            problems += _check_database("LISTEN_DATABASE", shard.settings.listen_database)
    return problems


@register(deploy=True)
def check_implied_keys(**kwargs: Any) -> list[CheckMessage]:
    """Warn of jobs whose unique key contains all their arguments, unprotected by ``ENCRYPT``."""
    jobs = list(registry) if has_valid_settings() and get_settings().encrypt else []
    return [
        Warning(
            f"PGJOBS['ENCRYPT'] doesn't cover {', '.join(job.unique_by)}: without unique_by, "
            "debounce and unique_for build their key from all arguments.",
            hint="Declare unique_by, with only the arguments that may stay readable.",
            obj=f"Job {job.name!r}",
            id="pgjobs.W018",
        )
        for job in jobs
        if job.has_implied_key and job.unique_by and job.encrypt is None
    ]


@register()
def check_schedules(**kwargs: Any) -> list[CheckMessage]:
    """Warn of cron expressions in code that are valid, but look like mistakes."""
    # Every command runs the checks, so they import the tasks modules only if there is a reason.
    declared = registry.schedules if has_cron_in_tasks_modules() else registry.peek_schedules()
    return [
        Warning(
            text, obj=f"Schedule {schedule.name!r} ({schedule.options.cron})", id="pgjobs.W030"
        )
        for schedule in declared
        if schedule.options.cron
        for text in mistakes.find_mistakes(schedule.options.cron)
    ]


@register(Tags.database)
def check_stored_schedules(
    databases: Sequence[str] | None = None, **kwargs: Any
) -> list[CheckMessage]:
    """Warn of likely mistakes and missing jobs in the schedules that were created at run time."""
    # Most commands check no database, and shouldn't pay for the import.
    if not databases:
        return []
    # The app registry is not ready when this module is imported.
    from ..operations.schedules.schedule_warnings import find_warnings  # noqa: PLC0415

    return [
        Warning(text, obj=subject, id="pgjobs.W031")
        for subject, text in _ask_shards(databases, find_warnings)
    ]


@register(Tags.database)
def check_waiting_jobs(
    databases: Sequence[str] | None = None, **kwargs: Any
) -> list[CheckMessage]:
    """Warn of waiting jobs that this code can't run."""
    if not databases:
        return []
    from .waiting_jobs import find_warnings  # noqa: PLC0415

    return [
        Warning(text, hint=hint, id="pgjobs.W035")
        for text, hint in _ask_shards(databases, find_warnings)
    ]


def _ask_shards(
    databases: Sequence[str] | None, find: Callable[[str], Iterable[tuple[str, str]]]
) -> list[tuple[str, str]]:
    """Return what ``find`` yields for those of the databases that hold jobs."""
    if not has_valid_settings():
        return []
    aliases = [alias for alias in databases or () if alias in get_shards()]
    # The connections that this check is about to open.
    unopened: list[Any] = [
        connections[alias] for alias in aliases if not connections[alias].connection
    ]
    findings = [finding for alias in aliases for finding in find(alias)]
    for connection in unopened:
        # Close a pool that this check has opened. The forks of "test --parallel" would share it
        # instead of using their own databases.
        if is_test_run() and getattr(connection, "pool", None):
            connection.close()
            connection.close_pool()
    return findings


@register(Tags.database, deploy=True)
def check_row_security(
    databases: Sequence[str] | None = None, **kwargs: Any
) -> list[CheckMessage]:
    """Warn if row-level security is enabled but does not apply to this process's role."""
    # Imported late, because this check only queries a database with --database.
    from ..store.monitoring.server import read_schema_owner  # noqa: PLC0415

    return [
        Warning(
            f"Row-level security does not apply to DATABASES[{alias!r}]. Its role owns the job "
            "tables, is a superuser or has BYPASSRLS, so it can see every tenant's jobs.",
            hint="Connect as one of the roles from manage.py pgjobs_roles. Only migrate and the "
            "maintenance process need the owner.",
            id="pgjobs.W010",
        )
        for alias in databases or ()
        if connections[alias].vendor == "postgresql"
        and (owner := read_schema_owner(connections[alias]))
        and owner.bypasses_policies
    ]


@register(Tags.database, deploy=True)
def check_statement_timeout(
    databases: Sequence[str] | None = None, **kwargs: Any
) -> list[CheckMessage]:
    """Warn if the connections that producers and handlers use have no statement timeout."""
    from ..store.monitoring.server import read_statement_timeout  # noqa: PLC0415

    if not has_valid_settings():
        return []
    return [
        Warning(
            f"DATABASES[{alias!r}] has no statement_timeout. A runaway query in a view or a job "
            "keeps its locks and holds back vacuum, which slows down the queue.",
            hint="Run ALTER ROLE … SET statement_timeout = '5min', or add "
            "'options': '-c statement_timeout=5min' to the database's OPTIONS.",
            id="pgjobs.W020",
        )
        for alias in databases or ()
        if alias in get_shards()
        and connections[alias].vendor == "postgresql"
        and not read_statement_timeout(connections[alias])
    ]


def _check_outbox(targets: Mapping[str, Any] | None) -> list[CheckMessage]:
    problems: list[CheckMessage] = []
    if not targets:
        return problems
    # Imported late, because importing the outbox declares jobs.
    from ..outbox.targets import get_target, list_warnings  # noqa: PLC0415

    for name in targets:
        try:
            problems += [
                Warning(text, id="pgjobs.W011") for text in list_warnings(get_target(name))
            ]
        except ImproperlyConfigured as error:
            problems.append(Error(str(error), id="pgjobs.E009"))
    return problems


def _check_storage(alias: str | None) -> list[CheckMessage]:
    try:
        if alias is not None:
            storages[alias]
    except ImproperlyConfigured as error:
        return [Error(f"PGJOBS['PAYLOAD_STORAGE']: {error}", id="pgjobs.E010")]
    return []


def _check_celery_app(path: str | None) -> list[CheckMessage]:
    try:
        if path is None or hasattr(import_string(path), "send_task"):
            return []
        problem = "is not a Celery app"
    except ImportError as error:
        problem = f"cannot be imported: {error}"
    message = f"PGJOBS['CELERY_APP'] refers to {path!r}, which {problem}."
    return [Error(message, id="pgjobs.E011")]


def _check_paths(find: Callable[[str], object], paths: Sequence[str]) -> list[CheckMessage]:
    """Return an error for each dotted path that ``find`` can't load."""
    problems: list[CheckMessage] = []
    for path in paths:
        try:
            find(path)
        except ImproperlyConfigured as error:
            problems.append(Error(str(error), id="pgjobs.E004"))
    return problems


def _check_database(key: str, alias: str) -> list[CheckMessage]:
    if alias not in connections:
        return [
            Error(
                f"PGJOBS[{key!r}] is {alias!r}, which is not in DATABASES.",
                hint=f"Use one of these aliases: {', '.join(sorted(connections))}.",
                id="pgjobs.E002",
            )
        ]
    # Check the vendor, not ENGINE, to allow third-party backends built on Django's.
    connection = connections[alias]
    if connection.vendor != "postgresql":
        return [
            Error(
                f"django_pgjobs requires PostgreSQL, but DATABASES[{alias!r}] uses "
                f"{connection.settings_dict['ENGINE']}.",
                hint=f"Set PGJOBS[{key!r}] to the alias of a PostgreSQL database.",
                id="pgjobs.E003",
            )
        ]
    return []


def _check_routers(alias: str) -> list[CheckMessage]:
    """Check that the database routers send our models to this database."""
    # The app registry is not ready when this module is imported.
    models = apps.get_app_config("django_pgjobs").get_models()
    with on_shard(alias):
        if all(
            router.db_for_write(model) == alias and router.allow_migrate_model(alias, model)
            for model in models
        ):
            return []
    if get_settings().shards:
        return [
            Error(
                f"DATABASE_ROUTERS does not route the django_pgjobs models to shard {alias!r}.",
                hint=_ROUTER_HINT,
                id="pgjobs.E012",
            )
        ]
    return [
        Warning(
            f"PGJOBS['DATABASE'] is {alias!r}, but DATABASE_ROUTERS does not route the "
            "django_pgjobs models there. migrate and the admin will use the wrong database.",
            hint=_ROUTER_HINT,
            id="pgjobs.W001",
        )
    ]
