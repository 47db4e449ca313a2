"""Enqueue options: the arguments of ``using``, validated."""

from __future__ import annotations

import dataclasses
import warnings
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final, Literal, TypeAlias, TypedDict, get_args

from django.conf import settings
from django.utils import timezone

from ..conf import LONGEST_DURATION, find_function
from ..definitions.definition import expiry_problems, is_text, overriding_problems
from ..definitions.gates.keys import plain
from ..exceptions import InvalidOption
from ..store.gates.dependencies import Dependency
from ..suggestions import suggest
from .enqueued import Batch, EnqueuedJob

MAX_KEY_BYTES: Final = 255

#: A job can wait for so many others; for more, there are batches.
MAX_PARENTS: Final = 1_000

#: How parents have to end, by the option that names them.
_WANTS: Final = {"after": "success", "after_ended": "end", "after_failed": "failure"}

# Not the least bigint, as with priorities.
_BIGINT: Final = range(-(2**63) + 1, 2**63)
_IDS: Final = range(1, 2**63)

# Bounds that no real job comes near. What lies further out, PostgreSQL cannot store or
# Python cannot read again.
_EARLIEST: Final = datetime(1900, 1, 1, tzinfo=UTC)
_LATEST: Final = datetime(9800, 1, 1, tzinfo=UTC)


Parent: TypeAlias = "EnqueuedJob | Batch | int"
IfStarted: TypeAlias = Literal["enqueue", "skip", "raise"]


class EnqueueValues(TypedDict, total=False):
    """What ``using`` takes, for type checkers; see :class:`EnqueueOptions`."""

    queue: str | None
    priority: int | None
    max_attempts: int | None
    delay: timedelta | None
    at: datetime | None
    tenant: int | None
    idempotency_key: str | None
    replace: bool
    if_started: IfStarted | None
    group: str | None
    batch: Batch | int | None
    after: Parent | Iterable[Parent] | None
    after_ended: Parent | Iterable[Parent] | None
    after_failed: Parent | Iterable[Parent] | None
    expires: datetime | timedelta | None
    tags: Iterable[str]
    meta: Mapping[str, Any] | None


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class EnqueueOptions:
    """How one job is enqueued, where it differs from its definition.

    Attributes:
        queue: another queue.
        priority: another priority.
        max_attempts: another number of attempts.
        delay: earliest start, from the time of the enqueue on the server's clock.
        at: earliest start, as an instant. A naive datetime is taken in the default time
            zone, as Django does.
        tenant: whose share of the workers it uses; 0 for none. Unless given, the one that
            ``PGJOBS["CURRENT_TENANT"]`` finds.
        idempotency_key: while a job of this tenant and name with the same key is
            unfinished, enqueueing returns that job.
        replace: if a job with the same key has not started, it gets the arguments of this one and
            keeps its time and dependencies.
        if_started: what ``replace`` does if that job has started: ``"enqueue"`` another one (the
            default), ``"skip"`` this one, or ``"raise"`` JobAlreadyStarted.
        group: jobs of this tenant with the same key run one after the other, whatever their
            definitions, in the order in which they were committed.
        batch: of which it is a member; see ``enqueue_batch``.
        after: it runs when these have succeeded: what ``enqueue`` or ``enqueue_batch`` returned,
            an id of a job, or a list of such. If one of them fails for good or is cancelled, so
            is the job.
        after_ended: it runs when these have ended, however.
        after_failed: it runs when these have ended, if one of them has not succeeded.
        expires: latest start, as an instant or as a time from its earliest start. A job
            that has not started by then is cancelled.
        tags: words to find the job by.
        meta: data of your own that is kept beside the arguments: ``context.meta``.

    Raises:
        InvalidOption: a value makes no sense.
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
    group: str | None = None
    batch: int | None = None
    after: tuple[Dependency, ...] = ()
    after_ended: tuple[Dependency, ...] = ()
    after_failed: tuple[Dependency, ...] = ()
    expires: datetime | timedelta | None = None
    tags: tuple[str, ...] = ()
    meta: Mapping[str, Any] | None = None

    def __post_init__(self) -> None:
        for problem in _problems(self):
            raise InvalidOption(problem)

    @property
    def dependencies(self) -> tuple[Dependency, ...]:
        """What the job waits for."""
        return (*self.after, *self.after_ended, *self.after_failed)

    def changed(self, **changes: Any) -> EnqueueOptions:
        """Return these options with ``changes``.

        Raises:
            InvalidOption: there is no such option, or a value makes no sense.
        """
        known = [field.name for field in dataclasses.fields(self)]
        for name in changes:
            if name not in known:
                raise InvalidOption(f"using() has no option {name!r}. {suggest(name, known)}")
        changes = {name: plain(value) for name, value in changes.items()}
        if "tags" in changes:
            changes["tags"] = _tuple_of_tags(changes["tags"])
        if isinstance(changes.get("batch"), Batch):
            changes["batch"] = changes["batch"].id
        for name in _WANTS.keys() & changes.keys():
            changes[name] = _dependencies(name, changes[name])
        return dataclasses.replace(self, **changes)


def current_tenant(path: str | None) -> int:
    """Return the tenant that the function at ``path`` finds; 0 for none.

    Raises:
        InvalidOption: what it has returned is no tenant.
    """
    if path is None:
        return 0
    tenant: int | None = find_function("CURRENT_TENANT", path)()
    for problem in _tenant_problems(tenant):
        raise InvalidOption(f"PGJOBS['CURRENT_TENANT'] has returned a wrong value: {problem}")
    return tenant or 0


def as_stored(instant: datetime) -> datetime:
    """Return an instant of the server as models have it: naive where USE_TZ is off."""
    if settings.USE_TZ or timezone.is_naive(instant):
        return instant
    return timezone.make_naive(instant, timezone.get_default_timezone())


def aware(value: datetime) -> datetime:
    """Return ``value`` in UTC; a naive one is in the default time zone.

    Within a zone Python adds and compares by the wall clock, which is wrong when that is changed.
    """
    if timezone.is_aware(value):
        return value.astimezone(UTC)
    if settings.USE_TZ:
        warnings.warn(
            f"A job was enqueued with the naive datetime {value!r} while time zone support is "
            "active; it is taken in the default time zone.",
            RuntimeWarning,
            # Of who called enqueue, through prepare, new_job and this.
            stacklevel=5,
        )
    return timezone.make_aware(value, timezone.get_default_timezone()).astimezone(UTC)


def _tuple_of_tags(tags: Any) -> tuple[str, ...]:
    if isinstance(tags, str) or not isinstance(tags, Iterable):
        raise InvalidOption(f"tags must be a list of strings, not {tags!r}.")
    return tuple(tags)


def _dependencies(name: str, value: Any) -> tuple[Dependency, ...]:
    if value is None:
        return ()
    parents = value if isinstance(value, Iterable) and not isinstance(value, str) else [value]
    return tuple(dict.fromkeys(_dependency(name, parent) for parent in parents))


def _dependency(name: str, parent: Any) -> Dependency:
    parent_id = parent.id if isinstance(parent, EnqueuedJob | Batch) else parent
    if type(parent_id) is not int or parent_id not in _IDS:
        raise InvalidOption(
            f"{name} takes what enqueue() or enqueue_batch() returned, an id of a job, or a list "
            f"of such, not {parent!r}."
        )
    return Dependency(parent_id, isinstance(parent, Batch), _WANTS[name])


def _problems(options: EnqueueOptions) -> list[str]:
    problems = overriding_problems(options.queue, options.priority, options.max_attempts)
    problems += _time_problems(options) + _key_problems(options)
    return problems + _parent_problems(options) + _replace_problems(options)


def _replace_problems(options: EnqueueOptions) -> list[str]:
    if options.if_started is None:
        return []
    if options.if_started not in get_args(IfStarted):
        return [f"if_started must be 'enqueue', 'skip' or 'raise', not {options.if_started!r}."]
    return [] if options.replace else ["if_started has no effect without replace=True."]


def _parent_problems(options: EnqueueOptions) -> list[str]:
    problems = []
    if options.replace and options.dependencies:
        problems.append("A job that waits for others replaces none: give either replace or after.")
    if options.batch is not None and (type(options.batch) is not int or options.batch not in _IDS):
        problems.append(
            "batch must be what enqueue_batch() returned, or context.batch, not "
            f"{options.batch!r}."
        )
    parents = [one.parent_id for one in options.dependencies]
    if len(parents) > len(set(parents)):
        problems.append("A job can wait for another one in one way only.")
    if len(parents) > MAX_PARENTS:
        problems.append(
            f"A job can wait for {MAX_PARENTS:,} others, not for {len(parents):,}: put them into "
            "a batch and wait for that."
        )
    return problems


def _time_problems(options: EnqueueOptions) -> list[str]:
    problems = []
    delay, at, expires = options.delay, options.at, options.expires
    if delay is not None and at is not None:
        problems.append("Give either delay or at, not both.")
    if delay is not None and not (
        isinstance(delay, timedelta) and timedelta(0) <= delay <= LONGEST_DURATION
    ):
        problems.append(f"delay must be a timedelta of 0 to 36525 days, not {delay!r}.")
    if at is not None:
        problems += _instant_problems("at", at, "a datetime")
    if isinstance(expires, timedelta):
        problems += expiry_problems(expires)
    elif expires is not None:
        problems += _instant_problems("expires", expires, "a datetime or a timedelta")
    return problems


def _instant_problems(name: str, value: object, wanted: str) -> list[str]:
    if not isinstance(value, datetime):
        return [f"{name} must be {wanted}, not {value!r}."]
    naive = value.replace(tzinfo=UTC)
    if not _EARLIEST < naive < _LATEST:
        return [f"{name} must be between the years 1900 and 9800, not {value!r}."]
    return []


def _tenant_problems(tenant: object) -> list[str]:
    if tenant is None or (type(tenant) is int and tenant in _BIGINT):
        return []
    return [
        f"tenant must be a whole number of at most 63 bits, not {tenant!r}. "
        "tenant_number() makes one of text or a UUID."
    ]


def _key_problems(options: EnqueueOptions) -> list[str]:
    problems = _tenant_problems(options.tenant)
    problems += [
        f"{name} must be text of 1 to {MAX_KEY_BYTES} bytes without NUL, not {key!r}."
        for name in ("idempotency_key", "group")
        if (key := getattr(options, name)) is not None and not is_text(key, MAX_KEY_BYTES)
    ]
    problems += [
        f"A tag must be text of 1 to {MAX_KEY_BYTES} bytes without NUL, not {tag!r}."
        for tag in options.tags
        if not is_text(tag, MAX_KEY_BYTES)
    ]
    if options.meta is not None and not isinstance(options.meta, Mapping):
        problems.append(f"meta must be a dict, not {options.meta!r}.")
    return problems
