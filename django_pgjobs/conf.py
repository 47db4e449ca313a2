"""Settings: the PGJOBS dict, validated and read into one frozen dataclass."""

from __future__ import annotations

import dataclasses
import os
import re
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from datetime import timedelta
from functools import cache
from itertools import combinations
from typing import Any, Final

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.utils.module_loading import import_string

from .suggestions import suggest

#: Names of queues: letters, digits, ``_``, ``.``, ``-``; up to 63 characters.
QUEUE_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")

#: Most executions of a job.
MAX_ATTEMPTS: Final = 10_000

#: Longer than any sensible duration, and short enough to be added to any timestamp.
LONGEST_DURATION: Final = timedelta(days=36_525)

#: Numbers of shards are below this: the last two digits of an id.
MOST_SHARDS: Final = 100

#: The alias that ``shards.on_shard`` has chosen.
chosen_shard: Final[ContextVar[str | None]] = ContextVar("pgjobs_shard", default=None)

_SHARD_KEYS: Final = ("NUMBER", "TENANTS", "QUEUES", "LISTEN_DATABASE")

#: After an outage a worker looks in the history whether its outcomes were written.
_LEAST_RETENTION: Final = timedelta(hours=1)

#: Which attempts may keep their log lines.
LOGS_KEPT: Final = ("failed", "all", "none")

#: Bytes of the name of a code base.
_LONGEST_OWNER: Final = 63

#: Characters of the name of a release.
_LONGEST_RELEASE: Final = 200

#: Variables in which deployments name the version of the code; the first that is set counts.
_RELEASE_VARIABLES: Final = (
    "SENTRY_RELEASE",
    "GIT_COMMIT",
    "SOURCE_VERSION",
    "HEROKU_BUILD_COMMIT",
    "RENDER_GIT_COMMIT",
)

_TRACING: Final = "django_pgjobs.definitions.attempts.tracing.trace_attempts"
_HAND_OVER: Final = "django_pgjobs.celery.lane.hand_over"

#: Limits of single columns; other numbers must fit PostgreSQL's integer.
_MOST: Final = {"default_max_attempts": MAX_ATTEMPTS, "default_quota_weight": 1000}
_MOST_INTEGER: Final = 2**31 - 1


class _Default(timedelta):
    """A duration that the project has not set, so it may be derived from another setting."""


_LEASE: Final = _Default(seconds=45)
_HEARTBEAT: Final = _Default(seconds=15)


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class PgJobsSettings:
    """The PGJOBS setting, validated.

    Raises:
        ImproperlyConfigured: a value has the wrong type or is out of range.
    """

    #: Database alias that holds the tables.
    database: str = "default"
    #: Further databases with the tables, by alias: see docs/how-to/use-several-servers.md.
    shards: Mapping[str, Mapping[str, Any]] | None = None
    #: Dotted path of a function that returns the alias of a tenant's shard.
    shard_of_tenant: str | None = None
    #: Queue of jobs whose declaration names none.
    default_queue: str = "default"
    #: Executions of a job before it is dead, unless its declaration says otherwise.
    default_max_attempts: int = 3
    #: Share of a tenant without a row in ``tenant_config``.
    default_quota_weight: int = 10
    #: Ceiling of the first retry's delay.
    backoff_base: timedelta = timedelta(seconds=2)
    #: Highest ceiling of a retry's delay.
    backoff_cap: timedelta = timedelta(minutes=10)
    #: Whether producers respect the quotas in the admin, which costs each enqueue a statement.
    quotas: bool = False
    #: Bytes of a job's encoded arguments, and of its result.
    max_payload_bytes: int = 64 * 1024
    #: Alias in STORAGES to which larger arguments go; None to refuse them.
    payload_storage: str | None = None
    #: Bytes of a job's encoded arguments, where there is such a storage.
    max_stored_payload_bytes: int = 16 * 1024 * 1024
    #: Keys of encrypted arguments: the first encrypts, each of them decrypts.
    encryption_keys: tuple[str, ...] = dataclasses.field(default=(), repr=False)
    #: Whether jobs whose declaration does not say it encrypt their arguments.
    encrypt: bool = False
    #: What becomes of an enqueue with an argument that looks like a password or an API key:
    #: ``warn``, ``refuse`` or ``allow``.
    secrets: str = "warn"
    #: Jobs a worker runs at a time.
    concurrency: int = 10
    #: Jobs a worker runs at a time in processes; None for the number of processors.
    process_concurrency: int | None = None
    #: A process is replaced after so many jobs; None for no limit.
    process_max_jobs: int | None = None
    #: A process is replaced when it has grown to so many bytes; None for no limit.
    process_max_memory_bytes: int | None = None
    #: Handlers defined with ``async def`` that a worker runs at a time, in its event loop.
    async_concurrency: int = 100
    #: Threads in which those handlers use the ORM, each with a connection of its own.
    async_threads: int = 4
    #: Dotted paths of the middleware around handlers, the outermost first.
    middleware: tuple[str, ...] = ()
    #: Dotted paths of functions that return data for the meta of each job that is enqueued.
    meta_processors: tuple[str, ...] = ()
    #: Whether a job runs in the language that was active when it was enqueued.
    keep_language: bool = False
    #: Which attempts keep what their handlers have logged: ``failed``, ``all`` or ``none``.
    keep_logs: str = "failed"
    #: Whether OpenTelemetry spans of attempts have that of the enqueue as their ``parent``, or
    #: only a ``link`` to it; None for no spans.
    tracing: str | None = None
    #: Most jobs taken by one claim.
    claim_batch_size: int = 200
    #: How long an attempt counts as alive without a renewal of its lease. With the reaper's
    #: interval and the start of the next attempt it stays below a minute. The default grows to
    #: three heartbeats.
    lease_duration: timedelta = _LEASE
    #: Between two renewals; at most a third of the lease. The default shrinks to that.
    heartbeat_interval: timedelta = _HEARTBEAT
    #: Longest wait of an idle worker between two polls.
    poll_interval: timedelta = timedelta(seconds=1)
    #: Whether producers wake sleeping workers with NOTIFY. False behind a pooler in
    #: transaction mode: workers then only poll, and leave no state in server sessions.
    listen: bool = True
    #: Alias of the same database to listen on, past the pooler that ``database`` goes through.
    listen_database: str | None = None
    #: Whether queries of handlers start with a comment that has the job's id.
    comment_queries: bool = True
    #: Longest run of a statement of workers and maintenance.
    statement_timeout: timedelta = timedelta(seconds=30)
    #: How long a stopping worker waits for running jobs.
    shutdown_timeout: timedelta = timedelta(seconds=30)
    #: How long a handler may go on after its timeout before its thread is written off or its
    #: process is killed.
    timeout_grace: timedelta = timedelta(seconds=10)
    #: Between two runs of the reaper.
    reaper_interval: timedelta = timedelta(seconds=5)
    #: How long finished jobs and attempts are kept; None for ever.
    history_retention: timedelta | None = timedelta(days=90)
    #: Shorter retentions, by the name of a queue.
    queue_retention: Mapping[str, timedelta] | None = None
    #: Shorter retentions, by the name of a job.
    job_retention: Mapping[str, timedelta] | None = None
    #: Name of this code base, where several share the tables: each removes only the
    #: schedules that it has declared itself.
    schedule_owner: str = "project"
    #: Targets of events, by name: see docs/how-to/publish-events.md.
    outbox: Mapping[str, Mapping[str, Any]] | None = dataclasses.field(default=None, repr=False)
    #: Dotted path of an app of Celery: see docs/how-to/hand-a-queue-to-a-broker.md.
    celery_app: str | None = None
    #: Queues whose jobs go to its broker.
    celery_queues: tuple[str, ...] = ()
    #: Version of the code, such as its commit: workers and errors tell it. Empty for that of the
    #: environment.
    release: str = ""
    #: Dotted path of a function that returns the tenants of a user, to whom the admin is limited.
    operator_tenants: str | None = None
    #: Dotted path of a function that takes ids of tenants and returns their names, for the admin.
    tenant_names: str | None = None
    #: Dotted path of a function that returns the tenant of an enqueue that names none.
    current_tenant: str | None = None
    #: Days for which history partitions are created ahead.
    partitions_ahead: int = 7
    #: Whether maintenance creates and drops partitions and rebuilds indexes. None leaves the
    #: partitions alone while a new one would stop a logical replication.
    maintenance_ddl: bool | None = None

    @property
    def keeps_state(self) -> bool:
        """True when connections to ``database`` may leave state in their server session."""
        return self.listen and self.listen_database is None

    @property
    def silent_after(self) -> timedelta:
        """Time without a heartbeat after which a worker is silent.

        A lease is at least one heartbeat longer, so operators learn of it before the reaper does.
        """
        return 2 * self.heartbeat_interval

    @property
    def current_release(self) -> str:
        """Version of the code: the setting, or else what the environment says; may be empty."""
        named = (os.environ.get(name, "")[:_LONGEST_RELEASE] for name in _RELEASE_VARIABLES)
        return self.release or next((name for name in named if name and name.isprintable()), "")

    @property
    def whole_middleware(self) -> tuple[str, ...]:
        """Dotted paths of the project's middleware, with our own around it."""
        own = {_TRACING: self.tracing, _HAND_OVER: self.celery_queues}
        return (*(path for path, is_on in own.items() if is_on), *self.middleware)

    def __post_init__(self) -> None:
        _check_types(self)
        _check_positive(self)
        _check_limits(self)
        _derive_defaults(self)
        _check_list("MIDDLEWARE", self.middleware)
        _check_list("META_PROCESSORS", self.meta_processors)
        _check_protection(self)
        _check_retentions("QUEUE_RETENTION", self.queue_retention, self.history_retention)
        _check_retentions("JOB_RETENTION", self.job_retention, self.history_retention)
        _check_celery(self)
        if self.tracing not in {None, "parent", "link"}:
            raise ImproperlyConfigured(
                f"PGJOBS['TRACING'] must be 'parent', 'link' or None, not {self.tracing!r}."
            )
        if self.keep_logs not in LOGS_KEPT:
            raise ImproperlyConfigured(
                f"PGJOBS['KEEP_LOGS'] must be 'failed', 'all' or 'none', not {self.keep_logs!r}."
            )
        if not QUEUE_NAME.fullmatch(self.default_queue):
            raise ImproperlyConfigured(
                "PGJOBS['DEFAULT_QUEUE'] must be 1 to 63 letters, digits, '_', '.' or '-', and "
                f"begin with a letter or digit, not {self.default_queue!r}."
            )
        if not 1 <= len(self.schedule_owner.encode()) <= _LONGEST_OWNER:
            raise ImproperlyConfigured(
                f"PGJOBS['SCHEDULE_OWNER'] must be text of 1 to {_LONGEST_OWNER} bytes, "
                f"not {self.schedule_owner!r}."
            )
        if len(self.release) > _LONGEST_RELEASE or not self.release.isprintable():
            raise ImproperlyConfigured(
                f"PGJOBS['RELEASE'] must be at most {_LONGEST_RELEASE} printable characters, "
                f"not {self.release!r}."
            )
        if self.heartbeat_interval * 3 > self.lease_duration:
            raise ImproperlyConfigured(
                f"PGJOBS['HEARTBEAT_INTERVAL'] ({self.heartbeat_interval}) must be at most a "
                f"third of PGJOBS['LEASE_DURATION'] ({self.lease_duration}), so that two "
                "renewals may be missed before a lease expires."
            )
        if self.listen_database is not None and not self.listen:
            raise ImproperlyConfigured(
                "PGJOBS['LISTEN_DATABASE'] is set, but PGJOBS['LISTEN'] is False. "
                "Remove one of them."
            )

    @classmethod
    def from_mapping(cls, mapping: Mapping[str, Any]) -> PgJobsSettings:
        """Return the settings of ``mapping``, whose keys are the fields in upper case.

        Raises:
            ImproperlyConfigured: a key does not exist, or a value is wrong.
        """
        if not isinstance(mapping, Mapping):
            raise ImproperlyConfigured(f"PGJOBS must be a dict, not {mapping!r}.")
        known = {field.name.upper(): field.name for field in dataclasses.fields(cls)}
        for key in mapping:
            if key not in known:
                raise ImproperlyConfigured(
                    f"Unknown PGJOBS key {key!r}. {suggest(str(key).upper(), sorted(known))}"
                )
        values: dict[str, Any] = {known[key]: value for key, value in mapping.items()}
        for name in ("middleware", "meta_processors", "encryption_keys", "celery_queues"):
            if isinstance(values.get(name), list):
                values[name] = tuple(values[name])
        return cls(**values)


@dataclasses.dataclass(frozen=True, slots=True)
class Shard:
    """A database with the tables.

    Attributes:
        settings: those of the project, with this database.
        number: with which its ids end.
        tenants: whose jobs it gets.
        queues: whose jobs it gets, whatever their tenant.
    """

    settings: PgJobsSettings
    number: int = 0
    tenants: frozenset[int] = frozenset()
    queues: frozenset[str] = frozenset()


def get_settings() -> PgJobsSettings:
    """Return the project's settings; within ``shards.on_shard``, with that shard as database.

    Raises:
        ImproperlyConfigured: PGJOBS has an unknown key or a wrong value.
    """
    return _settings_of(chosen_shard.get())


@cache
def _settings_of(alias: str | None) -> PgJobsSettings:
    shards = get_shards()
    return shards[alias or next(iter(shards))].settings


@cache
def get_shards() -> Mapping[str, Shard]:
    """Return the databases with the tables, ``PGJOBS["DATABASE"]`` first; most sites have one.

    Raises:
        ImproperlyConfigured: PGJOBS has an unknown key or a wrong value.
    """
    project = PgJobsSettings.from_mapping(getattr(settings, "PGJOBS", {}))
    if project.shard_of_tenant and not project.shards:
        raise ImproperlyConfigured("PGJOBS['SHARD_OF_TENANT'] needs PGJOBS['SHARDS'].")
    shards = {project.database: Shard(project)}
    for alias, given in (project.shards or {}).items():
        shards[alias] = _read_shard(project, alias, given)
    for (first, one), (second, other) in combinations(shards.items(), 2):
        for key, common in (
            ("NUMBER", {one.number} & {other.number}),
            ("TENANTS", one.tenants & other.tenants),
            ("QUEUES", one.queues & other.queues),
        ):
            if common:
                raise ImproperlyConfigured(
                    f"The shards {first!r} and {second!r} both have {min(common)!r} in {key}. "
                    "Only one of them may."
                )
    return shards


def _read_shard(project: PgJobsSettings, alias: str, given: Mapping[str, Any]) -> Shard:
    name = f"PGJOBS['SHARDS'][{alias!r}]"
    if not isinstance(given, Mapping):
        raise ImproperlyConfigured(f"{name} must be a dict with a 'NUMBER', not {given!r}.")
    for key in given.keys() - _SHARD_KEYS:
        hint = suggest(str(key).upper(), _SHARD_KEYS)
        raise ImproperlyConfigured(f"{name} has the unknown key {key!r}. {hint}")
    is_first, number = alias == project.database, given.get("NUMBER", 0)
    if type(number) is not int or not 0 <= number < MOST_SHARDS or (number == 0) != is_first:
        raise ImproperlyConfigured(
            f"{name}['NUMBER'] must be 0 for PGJOBS['DATABASE'], and from 1 to {MOST_SHARDS - 1} "
            f"for other shards, not {given.get('NUMBER')!r}."
        )
    lists = []
    for key, kind in (("TENANTS", int), ("QUEUES", str)):
        values = given.get(key, ())
        is_list = isinstance(values, list | tuple | set | frozenset | range)
        if not (is_list and all(type(value) is kind for value in values)):
            raise ImproperlyConfigured(
                f"{name}[{key!r}] must be a list of {kind.__name__}, not {values!r}."
            )
        lists.append(frozenset(values))
    listen = given.get("LISTEN_DATABASE", project.listen_database if is_first else None)
    own = dataclasses.replace(project, database=alias, listen_database=listen)
    return Shard(own, number, *lists)


_TYPES: Final[dict[str, type[Any]]] = {kind.__name__: kind for kind in (bool, int, str, timedelta)}


@cache
def find_function(key: str, path: str) -> Callable[..., Any]:
    """Return the function at a dotted path that ``PGJOBS[key]`` names.

    Raises:
        ImproperlyConfigured: there is none.
    """
    try:
        function: Callable[..., Any] = import_string(path)
    except ImportError as error:
        raise ImproperlyConfigured(
            f"PGJOBS[{key!r}] names {path!r}, which cannot be imported: {error}"
        ) from error
    if not callable(function):
        raise ImproperlyConfigured(
            f"PGJOBS[{key!r}] names {path!r}, which is {function!r} and not callable."
        )
    return function


def _derive_defaults(values: PgJobsSettings) -> None:
    """Fit the default lease or heartbeat to the other one, so that either can be set alone.

    A derived value is a default too, and is derived again by ``dataclasses.replace``.
    """
    lease, heartbeat = values.lease_duration, values.heartbeat_interval
    if isinstance(heartbeat, _Default):
        room = _LEASE if isinstance(lease, _Default) else lease
        heartbeat = _as_default(max(min(_HEARTBEAT, room // 3), timedelta.resolution))
    if isinstance(lease, _Default):
        lease = _as_default(min(max(_LEASE, heartbeat * 3), LONGEST_DURATION))
    object.__setattr__(values, "lease_duration", lease)
    object.__setattr__(values, "heartbeat_interval", heartbeat)


def _as_default(value: timedelta) -> timedelta:
    return _Default(value.days, value.seconds, value.microseconds)


def _check_types(values: PgJobsSettings) -> None:
    for field in dataclasses.fields(values):
        value = getattr(values, field.name)
        expected = _TYPES.get(str(field.type).removesuffix(" | None"))
        if expected is None or (value is None and "None" in str(field.type)):
            continue
        if not isinstance(value, expected) or isinstance(value, bool) is not (expected is bool):
            raise ImproperlyConfigured(
                f"PGJOBS[{field.name.upper()!r}] must be a {expected.__name__}, not {value!r}."
            )


def _check_protection(values: PgJobsSettings) -> None:
    keys = values.encryption_keys
    if not (isinstance(keys, tuple) and all(isinstance(key, str) for key in keys)):
        # Not what was given: it may be the key itself.
        raise ImproperlyConfigured("PGJOBS['ENCRYPTION_KEYS'] must be a list of keys.")
    if not isinstance(values.outbox, Mapping | None):
        raise ImproperlyConfigured("PGJOBS['OUTBOX'] must be a dict of targets.")
    if not isinstance(values.shards, Mapping | None):
        raise ImproperlyConfigured(
            "PGJOBS['SHARDS'] must be a dict such as {'eu': {'NUMBER': 1}}."
        )
    if values.secrets not in {"warn", "refuse", "allow"}:
        raise ImproperlyConfigured(
            f"PGJOBS['SECRETS'] must be 'warn', 'refuse' or 'allow', not {values.secrets!r}."
        )


def _check_celery(values: PgJobsSettings) -> None:
    _check_list("CELERY_QUEUES", values.celery_queues, of="names")
    if values.celery_queues and values.celery_app is None:
        raise ImproperlyConfigured(
            "PGJOBS['CELERY_QUEUES'] needs PGJOBS['CELERY_APP'], such as 'shop.celery.app'."
        )


def _check_list(key: str, texts: object, *, of: str = "dotted paths") -> None:
    if not (isinstance(texts, tuple) and all(isinstance(text, str) for text in texts)):
        given = list(texts) if isinstance(texts, tuple) else texts
        raise ImproperlyConfigured(f"PGJOBS[{key!r}] must be a list of {of}, not {given!r}.")


def _check_retentions(key: str, retentions: object, of_all: timedelta | None) -> None:
    if not isinstance(retentions, Mapping | None):
        raise ImproperlyConfigured(
            f"PGJOBS[{key!r}] must be a dict of retentions, not {retentions!r}."
        )
    longest = LONGEST_DURATION if of_all is None else of_all
    for name, time in (retentions or {}).items():
        is_in_range = isinstance(time, timedelta) and _LEAST_RETENTION <= time <= longest
        if not (isinstance(name, str) and is_in_range):
            raise ImproperlyConfigured(
                f"PGJOBS[{key!r}] has {name!r}: {time!r}. Give a name, and a timedelta of at "
                "least an hour and at most PGJOBS['HISTORY_RETENTION']."
            )


def _check_positive(values: PgJobsSettings) -> None:
    zero_allowed = {"shutdown_timeout", "history_retention", "backoff_base"}
    for field in dataclasses.fields(values):
        value = getattr(values, field.name)
        if not isinstance(value, (int, timedelta)) or isinstance(value, bool):
            continue
        sign = _sign(value)
        if sign < 0 or (sign == 0 and field.name not in zero_allowed):
            raise ImproperlyConfigured(
                f"PGJOBS[{field.name.upper()!r}] must be greater than zero, but is {value!r}."
            )


def _sign(value: int | timedelta) -> int:
    number = value if isinstance(value, int) else value / timedelta(microseconds=1)
    return (number > 0) - (number < 0)


def _check_limits(values: PgJobsSettings) -> None:
    for field in dataclasses.fields(values):
        value = getattr(values, field.name)
        limit = (
            LONGEST_DURATION
            if isinstance(value, timedelta)
            else _MOST.get(field.name, _MOST_INTEGER)
        )
        if isinstance(value, (int, timedelta)) and value > limit:  # type: ignore[operator]
            raise ImproperlyConfigured(
                f"PGJOBS[{field.name.upper()!r}] must be at most {limit}, but is {value!r}."
            )


def _forget(*, setting: str, **kwargs: Any) -> None:
    if setting == "PGJOBS":
        get_shards.cache_clear()
        _settings_of.cache_clear()


setting_changed.connect(_forget, dispatch_uid="django_pgjobs.conf")
