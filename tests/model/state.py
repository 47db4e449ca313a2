"""What the model knows about jobs and batches. ``rules`` says how it changes.

Time is a whole number of weeks. Every job takes the arguments ``account`` and ``amount``. Each
request has a higher amount than the last, and a job's first amount also serves as its name.
"""

from __future__ import annotations

from dataclasses import dataclass, field

MAX_ATTEMPTS = 2
BACKOFF = 1
#: The declared numbers of a limit for each tenant and account. Its period is shorter than a week.
LIMIT = {"concurrency": 1, "per_period": 2}
CONDITIONS = ("after", "after_ended", "after_failed")


@dataclass(frozen=True)
class Kind:
    """The options of ``@job``. Every kind also has an ``on_failure`` hook."""

    unique_by: str | None = None
    unique_for: int | None = None
    debounce: int | None = None
    debounce_at_most: int | None = None
    group_by: str | None = None
    #: Whether it has ``LIMIT``.
    is_limited: bool = False
    cost: int = 1


KINDS = {
    "plain": Kind(),
    "unique": Kind(unique_by="account"),
    "throttled": Kind(unique_by="account", unique_for=3),
    "debounced": Kind(unique_by="account", debounce=2, debounce_at_most=3),
    "ordered": Kind(group_by="account"),
    "unique_ordered": Kind(unique_by="account", group_by="account"),
    "debounced_ordered": Kind("account", debounce=1, debounce_at_most=2, group_by="account"),
    "limited": Kind(is_limited=True),
    "costly": Kind(is_limited=True, cost=2),
}


@dataclass(kw_only=True, eq=False)
class Request:
    """One enqueue: the kind of job, its arguments, and the options of ``using()``."""

    kind: str
    amount: int
    account: int = 1
    tenant: int = 0
    queue: str = "default"
    priority: int = 0
    max_attempts: int = MAX_ATTEMPTS
    delay: int | None = None
    at: int | None = None
    expires: int | None = None
    unique_key: str | None = None
    replace: bool = False
    if_started: str | None = None
    if_missing: str | None = None
    group: str | None = None
    batch: int | None = None
    after: tuple[int, ...] = ()
    after_ended: tuple[int, ...] = ()
    after_failed: tuple[int, ...] = ()
    tags: tuple[str, ...] = ()
    meta: dict | None = None
    #: The job whose handler makes the call.
    caller: int | None = None

    @property
    def declared(self):
        return KINDS[self.kind]

    @property
    def parents(self):
        return [*self.after, *self.after_ended, *self.after_failed]

    @property
    def key(self):
        """Jobs with the same key are duplicates. It applies within one tenant and job name."""
        if self.declared.debounce and self.parents:
            return None
        key = self.unique_key or (self.declared.unique_by and f"account={self.account}")
        return key and (self.tenant, self.kind, key)

    @property
    def has_time(self):
        return (self.delay, self.at) != (None, None)

    @property
    def is_throttled(self):
        """A fallback isn't, because one that is never needed would suppress one that is."""
        return self.declared.unique_for and not self.after_failed

    @property
    def group_key(self):
        """A group spans job names, but not tenants."""
        return self.group or (self.declared.group_by and f"account={self.account}")


@dataclass(kw_only=True, eq=False)
class Job(Request):
    """A request that has been written."""

    name: int
    #: The database chooses it. Where jobs compete, the lower id wins.
    id: float = float("inf")
    #: waiting, running, completed, dead or cancelled.
    status: str = "waiting"
    is_cancelled_by_parents: bool = False
    #: Cancelled although nothing went wrong, which is no failure, or completed after a replace.
    is_unneeded: bool = False
    created_at: int
    due_at: int
    expires_at: int | None
    finished_at: int | None = None
    #: Its position in its group.
    position: int
    #: The attempts that count toward ``max_attempts``.
    attempts: int = 0
    #: Whether its handler has been called since the enqueue or the last redrive.
    has_run: bool = False
    has_checkpoint: bool = False
    has_turn: bool = False
    #: How much of the limit's concurrency its latest attempt took.
    permits: int = 0
    #: Whether its parents have let it go.
    is_released: bool = False
    #: What it was asked to wait for, to recognize the same request when it is repeated.
    conditions: set
    #: Whether it can exist beside duplicates: see ``Queue.holders``.
    shares_key: bool = False
    #: Whether it shared its key with a running job.
    has_shared_key: bool = False
    #: Whether its successor was erased during this attempt, which is still its last.
    has_erased_successor: bool = False
    #: Whether the holder of its key enqueued it, so that it only shares the key.
    is_next_run: bool = False
    #: The job that enqueued it as its next run.
    previous_run: int | None = None
    #: The job with its key that was being cancelled. It is also in ``after_failed``.
    predecessor: int | None = None
    #: Whether it shares the outcome of its predecessor, which has done the work.
    is_spare: bool = False
    #: Whether a job that was enqueued during its cancellation has taken its key.
    has_yielded_key: bool = False
    #: Whether an enqueue has taken its key because its predecessor had completed, or as below.
    has_lost_key: bool = False
    #: Whether an enqueue has taken its key because its parents were going to cancel it.
    has_forfeited: bool = False
    #: The successor that took over its dependents.
    superseded_by: int | None = None
    #: The outsiders that had succeeded and were gone when it inherited their batch as a parent.
    forgotten: set[int] = field(default_factory=set)
    #: Whether its last attempt has failed.
    is_retry: bool = False
    is_redriven: bool = False
    is_asked_to_stop: bool = False
    is_erased: bool = False
    #: Purged, or past its retention. Only its outcome remains, for its dependents and its batch.
    is_deleted: bool = False

    @property
    def is_unfinished(self):
        return self.status in {"waiting", "running"}

    @property
    def has_started(self):
        """Whether work has been done with its arguments, so that they can no longer change."""
        return self.has_run or self.has_checkpoint

    @property
    def is_under_way(self):
        """Whether it is too late to make it wait for its parents again."""
        return self.status == "running" or (self.has_run and self.has_checkpoint)

    @property
    def is_stopping(self):
        return self.status == "running" and self.is_asked_to_stop

    @property
    def has_failed(self):
        return self.status in {"dead", "cancelled"} and not self.is_unneeded


@dataclass(kw_only=True)
class Batch:
    """Jobs and batches share their names, as they do their ids. A newer one has a higher name."""

    created_at: int
    #: The duplicates that ``enqueue_batch()`` found outside the batch.
    outsiders: set[int] = field(default_factory=set)
    is_deleted: bool = False


@dataclass
class Period:
    """The ``unique_for`` period of a key."""

    holder: int
    ends_at: int


class Refused(Exception):
    """A call changes nothing, and raises the exception with this name."""
