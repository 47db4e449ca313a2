"""The keys of the PGJOBS setting and their defaults."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Mapping
from datetime import timedelta
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured

from ..parsing.suggestions import suggest
from .reading import read_settings
from .validation import (
    LONGEST_DURATION,
    MAX_RELEASE_LENGTH,
    check_alerts,
    check_fields,
    check_values,
)

#: Environment variables that name the deployed version. The first one that is set is used.
_RELEASE_VARIABLES: Final = (
    "SENTRY_RELEASE",
    "GIT_COMMIT",
    "SOURCE_VERSION",
    "HEROKU_BUILD_COMMIT",
    "RENDER_GIT_COMMIT",
)

# The built-in middleware: for OpenTelemetry, and for forwarding jobs to Celery's broker.
_TRACING: Final = "django_pgjobs.tracing.trace_attempts"
_HAND_OVER: Final = "django_pgjobs.celery.lane.hand_over"


class _Default(timedelta):
    """Marks a duration that the project has not set, so it can be derived from another one."""


_DEFAULT_LEASE: Final = _Default(seconds=45)

_DEFAULT_HEARTBEAT: Final = _Default(seconds=15)


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class PgJobsSettings:
    """The validated PGJOBS setting. An invalid value raises ``ImproperlyConfigured``."""

    #: Alias of the database that holds the job tables.
    database: str = "default"
    #: Additional databases with the job tables, by alias, and which jobs each one gets.
    shards: Mapping[str, Mapping[str, Any]] | None = None
    #: Dotted path of a function that returns the alias of a tenant's shard.
    shard_of_tenant: str | None = None
    #: Dotted paths of modules that declare jobs, besides each app's ``jobs`` and ``tasks``. Every
    #: process imports them at startup.
    job_modules: tuple[str, ...] = ()
    #: Whether to import the job modules in this app's ``ready()`` instead of after the last app's,
    #: for circular imports that work only if a job module is imported first.
    import_jobs_early: bool = False
    #: Queue for jobs that do not declare one.
    default_queue: str = "default"
    #: Attempts before a job is dead, for jobs that do not declare ``max_attempts``.
    default_max_attempts: int = 25
    #: Timeout for jobs that declare neither ``timeout`` nor ``progress_timeout``. It counts from
    #: the latest progress. None means no limit. A job opts out with ``timeout=False``.
    default_timeout: timedelta | None = timedelta(hours=1)
    #: Fair-share weight of a tenant that has no row in ``tenant_config``.
    default_quota_weight: int = 10
    #: Maximum delay before the first retry. It doubles with each further failure.
    backoff_base: timedelta = timedelta(seconds=2)
    #: Maximum delay before any retry.
    backoff_cap: timedelta = timedelta(hours=1)
    #: Whether to enforce the quotas set in the admin. While one exists, each enqueue takes
    #: another query.
    quotas: bool = True
    #: Maximum size of a job's encoded arguments. A result may take 1 MB, or this if it is higher.
    max_payload_bytes: int = 64 * 1024
    #: Alias in ``STORAGES`` for arguments above ``MAX_PAYLOAD_BYTES``. None rejects them.
    payload_storage: str | None = None
    #: Maximum size of a job's encoded arguments with ``PAYLOAD_STORAGE`` or ``large_payload``,
    #: and so of a queued email.
    max_stored_payload_bytes: int = 16 * 1024 * 1024
    #: Keys for encrypted arguments. The first one encrypts; all of them can decrypt. Without any,
    #: the key is derived from ``SECRET_KEY``.
    encryption_keys: tuple[str, ...] = dataclasses.field(default=(), repr=False)
    #: Whether to encrypt the arguments of jobs that do not declare ``encrypt``.
    encrypt: bool = False
    #: Whether a worker refuses to start if its database role lacks a grant of ``pgjobs_roles``.
    require_grants: bool = True
    #: What to do when an argument looks like a password or API key: ``"warn"`` once in the log
    #: if it can't be encrypted, ``"refuse"``, or ``"allow"``, which stores and keeps it as it is.
    secrets: str = "warn"
    #: Number of jobs that a worker runs at once in threads.
    concurrency: int = 10
    #: Number of jobs that a worker runs at once in processes. None uses the number of CPUs, and
    #: gives scheduled commands as many processes of their own, but at least four.
    process_concurrency: int | None = None
    #: Whether default pool sizes shrink to fit the container's memory limit, or the machine's
    #: memory: one thread for each 160 MB, up to the usual ten.
    follow_memory_limit: bool = True
    #: Replace a child process after this many jobs. None means no limit.
    process_max_jobs: int | None = None
    #: Replace a child process when it uses this much memory. None means no limit.
    process_max_memory_bytes: int | None = None
    #: Number of ``async def`` handlers that a worker runs at once in its event loop.
    async_concurrency: int = 100
    #: Number of threads for the ORM calls of async handlers. Each has its own connection.
    async_threads: int = 4
    #: Dotted paths of the middleware that wraps handlers, outermost first.
    middleware: tuple[str, ...] = ()
    #: Dotted paths of functions that return data to add to each enqueued job's meta.
    meta_processors: tuple[str, ...] = ()
    #: Whether a job runs in the language and time zone that were active when it was enqueued.
    #: ``"jobs"`` is like True, but leaves out Celery tasks.
    keep_language: bool | str = "jobs"
    #: Which attempts store their handler's log output: ``"failed"``, ``"all"`` or ``"none"``.
    keep_logs: str = "all"
    #: How an attempt's OpenTelemetry span refers to the enqueue span: as its ``"parent"`` or with
    #: a ``"link"``. None disables tracing.
    tracing: str | None = None
    #: Maximum number of jobs per claim.
    claim_batch_size: int = 500
    #: Whether a worker claims fast jobs before it has slots for them.
    prefetch: bool = True
    #: How long an attempt counts as alive without a lease renewal, and so how long a dead worker's
    #: jobs wait before they run again, or up to 20 seconds longer if it was running maintenance.
    #: If unset, it grows to cover three heartbeats.
    lease_duration: timedelta = _DEFAULT_LEASE
    #: Time between lease renewals: at most a third of the lease. If unset, it shrinks to fit.
    heartbeat_interval: timedelta = _DEFAULT_HEARTBEAT
    #: How long handlers keep running while their worker can't reach the database: at most five
    #: minutes. An exclusive job, such as one in a group, stops with its lease, as all do with
    #: None.
    outage_tolerance: timedelta | None = timedelta(minutes=5)
    #: Maximum time between two polls of an idle worker. New jobs wake it much sooner.
    poll_interval: timedelta = timedelta(seconds=1)
    #: Whether producers wake idle workers with NOTIFY. If False, workers only poll and leave no
    #: session state, as they do by themselves behind a pooler in transaction mode.
    listen: bool = True
    #: Alias for LISTEN: a direct connection to ``DATABASE`` that bypasses its pooler.
    listen_database: str | None = None
    #: Whether every pooler in front of the job tables is in session mode, so that workers may
    #: prepare statements and set session parameters through it.
    session_pooling: bool = False
    #: Whether a busy worker resets and reuses its handlers' database sessions when
    #: ``CONN_MAX_AGE`` is 0. If False, each job opens a new connection.
    reuse_connections: bool = True
    #: Whether a handler's queries start with ``/* pgjobs job=42 */``, for ``pg_stat_activity`` and
    #: the server log. Skipped on databases with ``prepare_threshold`` in ``OPTIONS``, where each
    #: job would prepare its own statements.
    comment_queries: bool = True
    #: Timeout for the SQL statements of workers and the maintenance process, but not of handlers.
    #: A connection is dropped if the server does not respond for 1.5 times as long.
    statement_timeout: timedelta = timedelta(seconds=30)
    #: How long a graceful shutdown waits for running jobs.
    shutdown_timeout: timedelta = timedelta(seconds=15)
    #: How long a handler may overrun its timeout before it is halted or its process is killed.
    #: In a process, it also applies after a cancellation.
    timeout_grace: timedelta = timedelta(seconds=10)
    #: Time between runs of the reaper, which ends attempts whose lease has expired.
    reaper_interval: timedelta = timedelta(seconds=5)
    #: How long finished jobs and unsuccessful attempts are kept. None keeps them forever.
    history_retention: timedelta | None = timedelta(days=90)
    #: Shorter retention periods, as a dict by queue name. Each is at least an hour.
    queue_retention: Mapping[str, timedelta] | None = None
    #: Shorter retention periods, as a dict by job name. Each is at least an hour.
    job_retention: Mapping[str, timedelta] | None = None
    #: Like ``JOB_RETENTION``, but only for completed jobs, so that dead and cancelled ones stay.
    #: One duration instead of a dict applies to every job name.
    success_retention: Mapping[str, timedelta] | timedelta | None = None
    #: Name of this codebase. If several share the tables, ``migrate`` removes only its schedules.
    schedule_owner: str = "project"
    #: Name of this site, such as ``"production"``. ``migrate`` marks an unmarked database with it,
    #: and workers and maintenance refuse a database that has another mark, even if this is empty.
    environment: str = ""
    #: Outbox targets, by name.
    outbox: Mapping[str, Mapping[str, Any]] | None = dataclasses.field(default=None, repr=False)
    #: The default ``MAX_EVENT_AGE`` of webhook targets. None means no limit.
    webhook_max_event_age: timedelta | None = timedelta(days=3)
    #: Dotted path of the Celery app whose tasks run as jobs, if it isn't found automatically. With
    #: ``CELERY_QUEUES``, it is instead the app whose broker gets their jobs.
    celery_app: str | None = None
    #: Queues whose jobs are forwarded to the broker of ``CELERY_APP``.
    celery_queues: tuple[str, ...] = ()
    #: Names of limits that are slow on purpose. Jobs that wait for one of them longer than their
    #: queue's target are not reported as a problem, unless the limit is 0 or held by a hung job.
    slow_limits: tuple[str, ...] = ()
    #: Names of jobs that may expire, or be cancelled along with a parent. Neither they nor their
    #: dependents are reported as a problem, unless they expire in a queue without workers.
    expected_cancellations: tuple[str, ...] = ()
    #: Names of jobs that may snooze, or wait beside an unread message, for any length of time.
    expected_waits: tuple[str, ...] = ()
    #: Whether jobs that are late because of a deliberate hold fail the health check: a pause or
    #: cap for one tenant or key, or a pause with an end time.
    holds_fail_health: bool = False
    #: Code version, such as a commit. The admin shows which errors are new in it and which workers
    #: run an old one. Use the same value in all processes: an error is muted for one release.
    #: Defaults to the first environment variable that is set among ``SENTRY_RELEASE``,
    #: ``GIT_COMMIT``, ``SOURCE_VERSION``, ``HEROKU_BUILD_COMMIT`` and ``RENDER_GIT_COMMIT``.
    release: str = ""
    #: Dotted path of a function that returns the tenants a user may see, or None for all.
    #: With django-tenants, the default shows a tenant's site only its own jobs.
    operator_tenants: str | None = None
    #: Your tenant model, as "app.Model" or a dotted path, or the path of a function that takes a
    #: list of tenant ids and returns their names by id. The admin shows and searches the names.
    tenant_names: str | None = None
    #: Dotted path of a function that returns the tenant for an enqueue that specifies none.
    #: With django-tenants, the default is the active schema's.
    current_tenant: str | None = None
    #: How many days ahead history partitions are created.
    partitions_ahead: int = 7
    #: Whether the maintenance process creates and drops partitions and rebuilds indexes. None
    #: leaves partitions alone as long as adding one would break logical replication.
    maintenance_ddl: bool | None = None
    #: Whether partitions older than ``HISTORY_RETENTION`` are detached for archiving instead of
    #: dropped. Erasure and key rotation don't reach a detached table.
    detach_partitions: bool = False
    #: The backend that delivers queued email. With ``MAILERS``, the ``using`` option replaces it.
    email_backend: str = "django.core.mail.backends.smtp.EmailBackend"
    #: The queue for email. None uses ``DEFAULT_QUEUE``.
    email_queue: str | None = None
    #: Job options and limits for all email, such as ``{"expires": "1 day"}``.
    email_options: Mapping[str, Any] | None = None
    #: Whether a worker may send several messages on one SMTP connection.
    email_reuse_connections: bool = True
    #: Patterns for the attributes of a message that decide its recipients or encryption. If the
    #: backend looks for one that couldn't be stored, the job is dead. Others only log a warning.
    email_required_attributes: tuple[str, ...] = (
        "*recipient*",
        "*audience*",
        "*crypt*",
        "*cert*",
        "*key",
        "*keys",
        "*keyring*",
        "*pgp*",
        "*gpg*",
        "*smime*",
        "*signer*",
        "*signing*",
    )
    #: Addresses that get an email when a problem begins and when it ends.
    alert_emails: tuple[str, ...] = ()
    #: Whether alerts go to ``ADMINS`` if there is no other channel, unless ``DEBUG`` is on.
    alert_admins: bool = True
    #: URL of a Slack-compatible webhook that gets the same alerts.
    alert_webhook_url: str | None = dataclasses.field(default=None, repr=False)
    #: URL that is requested while maintenance runs, for an outside monitor: once a minute with
    #: the default ``ALERT_INTERVAL``.
    alert_heartbeat_url: str | None = dataclasses.field(default=None, repr=False)
    #: URL of the admin's home page, for the site's name and the link in alerts. Defaults to
    #: HTTPS on the first domain in ``ALLOWED_HOSTS``.
    alert_admin_url: str | None = None
    #: Time between checks for problems. An alert is sent after three intervals, and its recovery
    #: after six.
    alert_interval: timedelta = timedelta(seconds=10)
    #: Whether jobs are reported to Sentry if the project has called ``sentry_sdk.init()``.
    sentry: bool = True
    #: Whether schedules declared in code send check-ins to Sentry's cron monitoring.
    sentry_check_ins: bool = False

    @property
    def keeps_state(self) -> bool:
        """Whether the settings allow session state. Each connection also looks for a pooler."""
        return self.listen and self.listen_database is None

    @property
    def uses_encryption(self) -> bool:
        """Whether to encrypt what may quote any job's arguments, such as Celery's results."""
        return bool(self.encryption_keys or self.encrypt)

    @property
    def unresponsive_after(self) -> timedelta:
        """Time without a heartbeat after which a worker counts as unresponsive.

        A lease lasts at least one heartbeat longer, so operators see it before the reaper acts.
        """
        return 2 * self.heartbeat_interval

    @property
    def current_release(self) -> str:
        """The code version from the setting, or else from the environment. May be empty."""
        if self.release:
            return self.release
        for variable in _RELEASE_VARIABLES:
            release = os.environ.get(variable, "")[:MAX_RELEASE_LENGTH]
            if release and release.isprintable():
                return release
        return ""

    @property
    def all_middleware(self) -> tuple[str, ...]:
        """Dotted paths of the built-in middleware, followed by the project's."""
        built_in = []
        if self.tracing:
            built_in.append(_TRACING)
        if self.celery_queues:
            built_in.append(_HAND_OVER)
        return (*built_in, *self.middleware)

    def __post_init__(self) -> None:
        check_fields(self)
        _derive_defaults(self)
        check_values(self)
        check_alerts(self)

    @classmethod
    def from_mapping(cls, mapping: Mapping[str, Any]) -> PgJobsSettings:
        """Build the settings from a dict whose keys are the field names in uppercase."""
        if not isinstance(mapping, Mapping):
            raise ImproperlyConfigured(f"PGJOBS must be a dict, not {mapping!r}.")
        field_names = {field.name.upper(): field.name for field in dataclasses.fields(cls)}
        for key in mapping:
            if key not in field_names:
                hint = suggest(str(key).upper(), sorted(field_names))
                raise ImproperlyConfigured(
                    f"Unknown PGJOBS key {key!r}. {hint} If you have just upgraded, see the "
                    "changelog."
                )
        return cls(**read_settings(dataclasses.fields(cls), mapping))


def _derive_defaults(values: PgJobsSettings) -> None:
    """Adjust the default lease or heartbeat to the other one, so either can be set alone.

    A derived value is still a default, so ``dataclasses.replace`` derives it again.
    """
    lease = values.lease_duration
    heartbeat = values.heartbeat_interval
    if isinstance(heartbeat, _Default):
        effective_lease = _DEFAULT_LEASE if isinstance(lease, _Default) else lease
        fitting_heartbeat = min(_DEFAULT_HEARTBEAT, effective_lease // 3)
        heartbeat = _as_default(max(fitting_heartbeat, timedelta.resolution))
    if isinstance(lease, _Default):
        lease = _as_default(min(max(_DEFAULT_LEASE, heartbeat * 3), LONGEST_DURATION))
    object.__setattr__(values, "lease_duration", lease)
    object.__setattr__(values, "heartbeat_interval", heartbeat)


def _as_default(value: timedelta) -> timedelta:
    return _Default(value.days, value.seconds, value.microseconds)
