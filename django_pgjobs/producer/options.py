"""Enqueue options: the arguments of ``using``, validated."""

from __future__ import annotations

import dataclasses
import re
import warnings
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias, TypedDict, get_args

from django.conf import settings
from django.utils import timezone
from django.utils.functional import Promise

from ..adapters.pickles import unpickled_with_defaults
from ..adapters.task_objects import TaskResult, is_task_result
from ..conf import LONGEST_DURATION, find_function
from ..definitions.definition import expiry_problems, is_text, override_problems
from ..exceptions import InvalidOption
from ..parsing import (
    Duration,
    ParseError,
    parse_datetime,
    parse_duration,
    parse_id,
    plain,
    plain_label,
    short_repr,
)
from ..parsing.suggestions import SYNONYMS, suggest
from ..parsing.tenants import Tenant, tenant_id_with_key, tenant_problems
from ..store.gates import dependencies as links
from ..utils.clock_lead import clock_lead
from .handles import enqueued

if TYPE_CHECKING:
    from ..store.gates.dependencies import Dependency
    from .handles.enqueued import Batch, EnqueuedJob

MAX_KEY_BYTES: Final = 255

#: The most tags of one job.
MAX_TAGS: Final = 1_000

#: The most jobs that one job can wait for. For more, use a batch.
MAX_PARENTS: Final = 1_000

#: The outcome that each option requires of the parents.
_REQUIRED_OUTCOMES: Final = {"after": "success", "after_ended": "end", "after_failed": "failure"}

_VALID_IDS: Final = range(1, 2**63)

# No real job comes near these bounds. Beyond them, PostgreSQL can't store a time or Python can't
# read it back.
_EARLIEST: Final = datetime(1900, 1, 1, tzinfo=UTC)
_LATEST: Final = datetime(9800, 1, 1, tzinfo=UTC)

#: What tells a point in time from a duration, in the text of ``expires``.
_INSTANT: Final = re.compile(
    r"\d{4}[-/.]\d\d?[-/.]|[-/., ]\d{4}\b|^\s*(?:in |to|now)|from now", re.I
)


Parent: TypeAlias = "EnqueuedJob | TaskResult | Batch | int"
IfStarted: TypeAlias = Literal["enqueue", "skip", "raise"]
IfMissing: TypeAlias = Literal["enqueue", "skip"]


class EnqueueValues(TypedDict, total=False):
    """What ``using`` takes, for type checkers; see :class:`EnqueueOptions`."""

    queue: str | None
    priority: int | None
    max_attempts: int | None
    delay: Duration | None
    at: datetime | str | None
    tenant: Tenant | None
    unique_key: str | None
    idempotency_key: str | None
    replace: bool
    if_started: IfStarted | None
    if_missing: IfMissing | None
    group: str | None
    batch: Batch | int | None
    after: Parent | Iterable[Parent] | None
    after_ended: Parent | Iterable[Parent] | None
    after_failed: Parent | Iterable[Parent] | None
    expires: datetime | Duration | None
    tags: Iterable[str]
    meta: Mapping[str, Any] | None
    allow_rerun: bool


@unpickled_with_defaults
@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class EnqueueOptions:
    """The options of one enqueue, as ``using`` takes them.

    Attributes:
        queue: overrides the declared queue.
        priority: overrides the declared priority.
        max_attempts: overrides the declared number of attempts.
        delay: start no earlier than this long from now, by the database server's clock: a
            timedelta, a number of seconds, or text such as ``"5 min"``.
        at: start no earlier than this time. A naive datetime is in the default time zone.
        tenant: the tenant whose share of the workers it uses: an id (0 for none), a UUID, a
            string or a model instance. Defaults to the argument that the job's ``tenant_by``
            names, or else to the result of ``PGJOBS["CURRENT_TENANT"]``.
        unique_key: while a job with the same tenant, name and key is unfinished, an enqueue
            returns that job.
        idempotency_key: a key that also returns a completed job, for the ``unique_for`` period
            that the job must declare.
        replace: if the job with the same key has not started, it gets these arguments, and the
            time and expiry that you pass.
        if_started: what ``replace`` does if that job has started: ``"enqueue"`` another one (the
            default), ``"skip"`` this one, or ``"raise"`` JobAlreadyStarted.
        if_missing: what ``replace`` does if no unfinished job has the key: ``"enqueue"`` one (the
            default), or ``"skip"``, which never writes a job, not even beside a started one.
        group: a tenant's jobs with the same group run one at a time, whatever their names, in the
            order in which they were committed.
        batch: the batch to add it to; see ``enqueue_batch``.
        after: run when these have succeeded: a job handle, a batch, a job id, or a list of them.
            If one of them ends up dead or cancelled, this job is cancelled.
        after_ended: run when these have finished, whatever their outcome.
        after_failed: run when these have finished, if any of them did not succeed.
        expires: cancel the job if it hasn't started by this time, or this long after it was due.
        tags: strings to find the job by.
        meta: your own data, stored with the job and available as ``context.meta``.
        allow_rerun: if a running job makes this enqueue of its own key, as through ``save()``, it
            runs again, however often, and even with the same arguments.

    Raises:
        InvalidOption: a value is invalid.
    """

    queue: str | None = None
    priority: int | None = None
    max_attempts: int | None = None
    delay: timedelta | None = None
    at: datetime | None = None
    tenant: int | None = None
    idempotency_key: str | None = None
    replace: bool = False
    if_started: IfStarted | None = None
    if_missing: IfMissing | None = None
    group: str | None = None
    batch: int | None = None
    after: tuple[Dependency, ...] = ()
    after_ended: tuple[Dependency, ...] = ()
    after_failed: tuple[Dependency, ...] = ()
    expires: datetime | timedelta | None = None
    tags: tuple[str, ...] = ()
    meta: Mapping[str, Any] | None = None
    allow_rerun: bool = False
    # New fields go last, because pickles are by position.
    unique_key: str | None = None

    def __post_init__(self) -> None:
        for name in ("delay", "at", "expires"):
            value = getattr(self, name)
            if value is not None and not isinstance(value, timedelta | datetime):
                object.__setattr__(self, name, _read_time(name, value))
        if self.tenant is not None and type(self.tenant) is not int:
            object.__setattr__(self, "tenant", tenant_id_with_key(self.tenant))
        if isinstance(self.delay, timedelta):
            # A negative delay was computed from a time that has passed.
            object.__setattr__(self, "delay", max(self.delay, timedelta(0)))
        if problems := _problems(self):
            raise InvalidOption(problems[0])

    @property
    def key(self) -> str | None:
        """The key that the caller has passed, under either name."""
        return self.unique_key or self.idempotency_key

    @property
    def dependencies(self) -> tuple[Dependency, ...]:
        """What the job waits for."""
        return (*self.after, *self.after_ended, *self.after_failed)

    def changed(self, **changes: Any) -> EnqueueOptions:
        """Return these options with ``changes``.

        Raises:
            InvalidOption: an option is unknown or has an invalid value.
        """
        for name in changes:
            if name not in _NAMES:
                hint = suggest(name, _NAMES)
                raise InvalidOption(f"using() has no option {name!r}. {hint}")
        changes = {
            name: value if name == "tenant" else plain(value) for name, value in changes.items()
        }
        if "tags" in changes:
            changes["tags"] = _tuple_of_tags(changes["tags"])
        if "batch" in changes and isinstance(changes["batch"], enqueued.Batch):
            changes["batch"] = changes["batch"].id
        for name in _REQUIRED_OUTCOMES.keys() & changes.keys():
            changes[name] = _dependencies(name, changes[name])
        if self is NO_OPTIONS:
            # replace() would spend most of its time copying the defaults.
            return EnqueueOptions(**changes)
        return dataclasses.replace(self, **changes)


_NAMES: Final = tuple(field.name for field in dataclasses.fields(EnqueueOptions))


def option_for(name: str) -> str | None:
    """Return the option of ``using`` that a name stands for, if any."""
    option = SYNONYMS.get(name, name)
    return option if option in EnqueueValues.__optional_keys__ else None


def current_tenant(path: str | None) -> int:
    """Call the function at ``path`` and return its tenant, or 0 for none.

    Raises:
        InvalidOption: it returned an invalid tenant.
    """
    if path is None:
        return 0
    returned = find_function("CURRENT_TENANT", path)()
    tenant: int | None = returned if type(returned) is int else tenant_id_with_key(returned)
    if problems := tenant_problems(0 if tenant is None else tenant):
        raise InvalidOption(f"PGJOBS['CURRENT_TENANT'] returned an invalid value: {problems[0]}")
    return tenant or 0


def to_model_datetime(instant: datetime) -> datetime:
    """Return a time as models represent it: naive if USE_TZ is off."""
    if settings.USE_TZ or timezone.is_naive(instant):
        return instant
    return timezone.make_naive(instant, timezone.get_default_timezone())


def to_aware_utc(value: datetime) -> datetime:
    """Return ``value`` in UTC; a naive one is in the default time zone.

    Within one zone, Python adds and compares wall clock times, which is wrong across a DST change.
    """
    if timezone.is_aware(value):
        return value.astimezone(UTC)
    if settings.USE_TZ:
        warnings.warn(
            f"django-pgjobs received the naive datetime {value!r} while time zone support is "
            "active. It is interpreted in the default time zone.",
            RuntimeWarning,
            # Points at the caller of enqueue().
            stacklevel=6,
        )
    return timezone.make_aware(value, timezone.get_default_timezone()).astimezone(UTC)


def to_stored_time(value: datetime) -> datetime:
    """Return the time to store for a caller's ``at`` or ``expires``."""
    return clock_lead.to_database_time(to_aware_utc(value))


def _tuple_of_tags(tags: Any) -> tuple[str, ...]:
    if isinstance(tags, str | Promise) or not isinstance(tags, Iterable):
        raise InvalidOption(f"tags must be a list of strings, not {short_repr(tags)}.")
    labels = tuple(map(plain_label, islice(tags, MAX_TAGS + 1)))
    if len(labels) > MAX_TAGS:
        raise InvalidOption(f"A job can have at most {MAX_TAGS:,} tags. Put other data in meta.")
    return labels


def _read_time(name: str, value: object) -> object:
    """Read text or seconds. Other types are left for ``_time_problems`` to report."""
    is_instant = name == "at" or (name == "expires" and _INSTANT.search(str(value)[:50]))
    try:
        if not is_instant:
            return parse_duration(value)
        if isinstance(value, str):
            return parse_datetime(value, zone=timezone.get_default_timezone())
        return value
    except ParseError as error:
        raise InvalidOption(f"{name}: {error}") from None


def _dependencies(name: str, value: Any) -> tuple[Dependency, ...]:
    if value is None:
        return ()
    parents = value if isinstance(value, Iterable) and not isinstance(value, str) else [value]
    # An ordered set. Stop at one too many, which _parent_problems reports.
    dependencies: dict[Dependency, None] = {}
    for parent in parents:
        dependencies[_dependency(name, parent)] = None
        if len(dependencies) > MAX_PARENTS:
            break
    return tuple(dependencies)


def _dependency(name: str, parent: Any) -> Dependency:
    if is_task_result(parent):
        try:
            parent = parse_id(parent)
        except ParseError as error:
            raise InvalidOption(f"{name}: {error}") from None
    is_handle = isinstance(parent, enqueued.EnqueuedJob | enqueued.Batch)
    parent_id = parent.id if is_handle else plain(parent)
    if type(parent_id) is not int or parent_id not in _VALID_IDS:
        raise InvalidOption(
            f"{name} takes the result of enqueue() or enqueue_batch(), a job id, or a list of "
            f"them, not {short_repr(parent)}."
        )
    return links.Dependency(
        parent_id, is_batch=isinstance(parent, enqueued.Batch), wants=_REQUIRED_OUTCOMES[name]
    )


def _problems(options: EnqueueOptions) -> list[str]:
    problems = override_problems(options.queue, options.priority, options.max_attempts)
    problems += _time_problems(options) + _other_problems(options)
    return problems + _parent_problems(options) + _replace_problems(options)


def _replace_problems(options: EnqueueOptions) -> list[str]:
    if options.if_started is None and options.if_missing is None:
        return []
    if options.if_started not in (None, *get_args(IfStarted)):
        return [f"if_started must be 'enqueue', 'skip' or 'raise', not {options.if_started!r}."]
    if options.if_missing not in (None, *get_args(IfMissing)):
        return [f"if_missing must be 'enqueue' or 'skip', not {short_repr(options.if_missing)}."]
    if (options.if_missing, options.if_started) == ("skip", "enqueue"):
        return ["if_missing='skip' never writes a job, so if_started must be 'skip' or 'raise'."]
    name = "if_started" if options.if_started else "if_missing"
    return [] if options.replace else [f"{name} has no effect without replace=True."]


def _parent_problems(options: EnqueueOptions) -> list[str]:
    dependencies = options.dependencies
    if not dependencies and options.batch is None:
        return []
    problems = []
    if options.replace and dependencies:
        problems.append("replace can't be combined with after, after_ended or after_failed.")
    if options.batch is not None and (
        type(options.batch) is not int or options.batch not in _VALID_IDS
    ):
        problems.append(
            "batch must be the result of enqueue_batch(), or context.batch, not "
            f"{options.batch!r}."
        )
    parents = [dependency.parent_id for dependency in dependencies]
    if len(parents) > len(set(parents)):
        problems.append("A job can appear in only one of after, after_ended and after_failed.")
    if len(parents) > MAX_PARENTS:
        problems.append(
            f"A job can wait for at most {MAX_PARENTS:,} others. Put them in a batch and wait for "
            "that."
        )
    return problems


def _time_problems(options: EnqueueOptions) -> list[str]:
    problems = []
    delay = options.delay
    at = options.at
    expires = options.expires
    if delay is not None and at is not None:
        problems.append("Pass either delay or at, not both.")
    if delay is not None and not (isinstance(delay, timedelta) and delay <= LONGEST_DURATION):
        problems.append(f"delay must be a duration up to 36525 days, not {short_repr(delay)}.")
    if at is not None:
        problems += _instant_problems("at", at, "a datetime")
    if isinstance(expires, timedelta):
        problems += expiry_problems(expires)
    elif expires is not None:
        problems += _instant_problems("expires", expires, "a datetime or a duration")
    return problems


def _instant_problems(name: str, value: object, expected: str) -> list[str]:
    if not isinstance(value, datetime):
        return [f"{name} must be {expected}, not {short_repr(value)}."]
    comparable = value.replace(tzinfo=UTC)
    if not _EARLIEST < comparable < _LATEST:
        return [f"{name} must be between the years 1900 and 9800, not {value.date()}."]
    return []


def _other_problems(options: EnqueueOptions) -> list[str]:
    problems = [] if options.tenant is None else tenant_problems(options.tenant)
    if options.idempotency_key is not None:
        problems += _text_problems("idempotency_key", options.idempotency_key)
    if options.unique_key is not None:
        problems += _text_problems("unique_key", options.unique_key)
        if options.idempotency_key is not None:
            problems.append("Pass either unique_key or idempotency_key, not both.")
    if options.group is not None:
        problems += _text_problems("group", options.group)
    for tag in options.tags:
        problems += _text_problems("A tag", tag)
    if not isinstance(options.allow_rerun, bool):
        problems.append(
            f"allow_rerun must be True or False, not {short_repr(options.allow_rerun)}."
        )
    if options.meta is not None and not isinstance(options.meta, Mapping):
        problems.append(f"meta must be a dict, not {short_repr(options.meta)}.")
    return problems


def _text_problems(name: str, text: object) -> list[str]:
    if is_text(text, MAX_KEY_BYTES):
        return []
    return [
        f"{name} must be text of 1 to {MAX_KEY_BYTES} bytes without NUL, not {short_repr(text)}."
    ]


#: Last, because creating it calls the functions above.
NO_OPTIONS: Final = EnqueueOptions()
