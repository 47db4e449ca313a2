"""The forms in which a job is written to its row and read from it; see schema/job_columns.py.

A producer writes a ``NewJob``, the scheduler writes a ``Firing``, and a worker reads a
``ClaimedJob``. ``carried_fields(ENQUEUED)`` are the fields that every insert copies into the row,
and ``carried_fields(LINKED)`` are those that further statements write.

A *key* is a job's unique key, except in a *keyed* circuit breaker, which has a separate state for
each value of some arguments. A job's *next run* is a job with the same key that its own handler
enqueues.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any, Final

from ..adapters.pickles import pickled_without_defaults, unpickled_with_defaults
from ..schema.job_columns import ENQUEUED, LINKED, carried_fields
from ..schema.job_meta import ClaimedMeta
from .execute import FenceToken, JobId
from .gates.dependencies import Dependency

#: The fields of a ``NewJob`` that its row is made from.
WRITTEN_FIELDS: Final = (
    *carried_fields(ENQUEUED),
    "scheduled_at",
    "delay",
    "expires_at",
    "expires_in",
)

#: The fields that ``enqueue_plain_job`` writes.
_PLAIN: Final = {
    "job_name",
    "queue",
    "tenant_id",
    "payload",
    "payload_version",
    "max_attempts",
    "meta",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyPolicy:
    """What an enqueue does about a job with the same key, beyond returning an unfinished one.

    ``unique_for`` sets ``period``. ``debounce`` sets ``replaces``, ``postpones``, ``at_most`` and
    ``is_until_begun``. ``using(replace=True)`` sets ``replaces`` and the last four attributes.

    Attributes:
        period: how long after its enqueue a job holds its key, even if it has finished.
        replaces: a job that hasn't started gets the new job's arguments.
        postpones: the replaced job gets the new job's start time too.
        at_most: the longest that a job can be postponed, counted from its enqueue.
        is_until_begun: a job releases its key when it starts.
        if_started: what ``replaces`` does about a job that has started: enqueue, skip or raise.
        may_create: False if the job is never inserted.
        sets_time: the job that it replaces gets the new start time, even without ``postpones``.
        sets_expiry: likewise for the expiry.
    """

    period: timedelta = timedelta(0)
    replaces: bool = False
    postpones: bool = False
    at_most: timedelta | None = None
    is_until_begun: bool = False
    if_started: str = "enqueue"
    may_create: bool = True
    sets_time: bool = False
    sets_expiry: bool = False


# Not frozen: that doubles the construction time, and a bulk insert makes thousands.
@pickled_without_defaults
@unpickled_with_defaults
@dataclass(slots=True)
class NewJob:
    """A job that is about to be written: validated and encoded."""

    job_name: str
    queue: str
    tenant_id: int
    priority: int
    # Left out of repr(), so that no log and no error page shows them.
    payload: str = field(repr=False)
    payload_version: int
    max_attempts: int
    scheduled_at: datetime | None = None
    delay: timedelta | None = None
    expires_at: datetime | None = None
    expires_in: timedelta | None = None
    idempotency_key: str | None = None
    group_key: str | None = None
    meta: str | None = field(default=None, repr=False)
    batch_id: int | None = None
    dependencies: tuple[Dependency, ...] = ()
    key_policy: KeyPolicy | None = None
    #: Its key, if other unfinished jobs may have it too, so that it isn't in the unique index.
    shared_key: str | None = None
    #: An id from ``reserve_ids``; None to take the next id from the sequence.
    id: JobId | None = None
    #: A batch that the same call creates. It is the job's own batch, or one that the job depends
    #: on and whose members are all new.
    new_batch_id: int | None = None
    #: Only its ``unique_for`` key is taken. The same call inserts the job later.
    is_reservation: bool = False
    #: A handler enqueues it on purpose, so it is inserted even if the running job has its key.
    may_be_next_run: bool = False
    #: A running job enqueues it as a side effect, such as of saving a row, which could loop. See
    #: producer/keys/next_runs.py.
    may_repeat_caller: bool = False
    #: For a job with a key, the options to warn about if an existing job is returned without them.
    given: Mapping[str, Any] | None = field(default=None, repr=False)

    @property
    def may_create(self) -> bool:
        """False if it may only change an existing job."""
        return self.key_policy is None or self.key_policy.may_create

    @property
    def sets_time(self) -> bool:
        """True if an existing job that this one replaces also gets its start time."""
        return (policy := self.key_policy) is not None and (policy.postpones or policy.sets_time)

    @property
    def sets_expiry(self) -> bool:
        """True if an existing job that this one replaces also gets its expiry."""
        return (policy := self.key_policy) is not None and (policy.postpones or policy.sets_expiry)

    @property
    def identity(self) -> tuple[int, str, str] | None:
        """What its duplicates have in common with it, or None if it has no key."""
        key = self.idempotency_key
        return (self.tenant_id, self.job_name, key) if key else None

    @property
    def is_debounced(self) -> bool:
        """True if its definition has ``debounce``."""
        return self.key_policy is not None and self.key_policy.is_until_begun

    @property
    def is_linked(self) -> bool:
        """True if the job has a batch or dependencies, which further statements must write."""
        return bool(_get_links(self) != _NO_LINKS)

    @property
    def is_plain(self) -> bool:
        """True if ``enqueue_plain_job`` can insert it."""
        return bool(_get_options(self) == _NO_OPTIONS)


# ``is_plain`` and ``is_linked`` read all the relevant fields in one call, and compare them with
# those of a job that sets none.
_get_options: Final = attrgetter(*(name for name in WRITTEN_FIELDS if name not in _PLAIN))
_get_links: Final = attrgetter(*carried_fields(LINKED), "dependencies")
_BARE: Final = NewJob(
    job_name="", queue="", tenant_id=0, priority=0, payload="", payload_version=1, max_attempts=1
)
_NO_OPTIONS: Final = _get_options(_BARE)
_NO_LINKS: Final = _get_links(_BARE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Firing:
    """A job to enqueue for a scheduled time.

    ``queue``, ``priority`` and ``max_attempts`` apply only if the schedule does not set its own.

    Attributes:
        slot_at: the scheduled time; None for a manual run.
        jitter: how long to delay the job's start.
        idempotency_key: the job's key, if any. The caller has checked that it is free.
        meta: JSON text.
    """

    schedule_id: int
    slot_at: datetime | None
    jitter: timedelta = timedelta(0)
    queue: str
    priority: int
    max_attempts: int
    group_key: str | None = None
    idempotency_key: str | None = None
    meta: str


@dataclass(slots=True)
class UrlBreaker:
    """The circuit breaker of a webhook's URL, as of the claim. Half-open counts as open."""

    name: str
    is_watched: bool = False
    is_open: bool = False
    is_host_open: bool = False


@dataclass(frozen=True, slots=True)
class RateLimitPayment:
    """The permits of a rate limit that an admitted job has spent."""

    gate: str
    paid_at: datetime
    uses: int


@dataclass(slots=True)
class ClaimedJob:
    """A job that a worker has claimed. ``payload`` and ``meta`` are JSON text.

    Attributes:
        losses: How many processes were lost with the job in flight since its last clean attempt.
        refused_by: The open circuit breaker that keeps the job from starting.
        waited_ms: How long the job had been due when it was claimed.
        created_us: When it was enqueued, in microseconds since 1970.
        expires_in: Seconds from its claim to its expiry, if that was still to come.
        has_key: It has a unique key, so its handler may enqueue a duplicate of it.
        is_capped: Its tenant has a cap, so another job can start when this attempt ends.
        gates: The gates that the end of this attempt can open: its limits, its group, and itself.
        handed: The gates at which a handoff has admitted it already, each with its cost.
        payments: What it has spent of rate limits, which is refunded if it doesn't start.
        breaker: Its circuit breaker, if that is a keyed one.
        is_watched: The keyed breaker counts successes too, not only failures.
        shard: The alias of its database, if the project has shards.
        is_probing_all: Its outcome also counts for the breaker without the key.
        url_breaker: A webhook's second breaker, if its URL has one. ``breaker`` is its host's.
        verdict: How the samples of its failed chunk had fared when it was claimed.
        has_steps: An earlier attempt has stored a step or a wait.
    """

    id: JobId
    job_name: str
    tenant_id: int
    queue_name: str
    priority: int
    claim_order: int
    fence_token: FenceToken
    attempt: int
    max_attempts: int
    claims: int
    payload: str = field(repr=False)
    payload_version: int
    meta: str | None = field(repr=False)
    losses: int = 0
    group_key: str | None = None
    refused_by: str | None = None
    waited_ms: int = 0
    created_us: int = 0
    expires_in: float | None = None
    has_key: bool = True
    # A claim returns the fields above, in this order. The worker sets the others.
    _: KW_ONLY
    is_capped: bool = False
    gates: Sequence[str] = ()
    handed: Sequence[tuple[str, int]] = ()
    payments: Sequence[RateLimitPayment] = ()
    breaker: str | None = None
    is_watched: bool = False
    shard: str | None = None
    is_probing_all: bool = False
    url_breaker: UrlBreaker | None = None
    verdict: str | None = None
    has_steps: bool = False

    def __post_init__(self) -> None:
        if self.meta is not None:
            self.meta = ClaimedMeta(self.meta)
