"""Queue order: choose the next queue by weight (stride scheduling) or by strict priority.

With ``--queues mail=3,bulk=1`` and a backlog in both, mail gets three jobs for each one of bulk.
Before a claim, ``TenantWalker`` asks for the ``candidates`` and tries them in that order. It then
calls ``charge`` for the queue that had jobs, and ``note_empty`` for those that had none.

A claim that finds nothing still costs a round trip. So the weights are only the starting point:

- The queue that the claimer was just woken for is *preferred*: it is tried first.
- A queue is *refilled* if it is known to have got new jobs. It comes next, if the claimer has just
  woken up and so knows of all such queues (``knows_ready_queues``).
- Queues that were recently empty are tried last.
- A worker with many queues doesn't try each. It first *lists* those that have jobs, with one
  statement, and then only those are *active*.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from time import monotonic
from typing import Final

from ..options import DEFAULT_WEIGHT

#: Seconds that an empty queue is tried after the others. Checking a queue takes as long as
#: claiming dozens of jobs, and a busy worker has more than this much work in flight.
EMPTY_FOR: Final = 0.05

#: The most queues that a worker checks one by one. With more, it lists the queues that have jobs.
#: That is one statement, but it also reads the queues that only other workers serve.
FEW_QUEUES: Final = 4

#: Seconds without jobs before a discovered queue is forgotten, and how many are kept regardless.
FORGET_AFTER: Final = 300.0
KEPT_QUEUES: Final = 20


class QueueOrder:
    """Serves queues in proportion to their weights, or in the given order if ``is_strict``.

    Stride scheduling: each queue has a position that advances by jobs / weight when jobs are
    claimed from it, and the queue that is furthest behind goes first. A queue earns no credit
    while it is empty. See Waldspurger and Weihl, "Stride Scheduling: Deterministic
    Proportional-Share Resource Management", MIT, 1995.
    """

    def __init__(self, weights: Mapping[str, int], *, is_strict: bool = False) -> None:
        self._weights = dict(weights)
        self.served = frozenset(self._weights)
        self.is_strict = is_strict
        #: Whether the queue whose next job has the highest priority goes before all others.
        self.compares_priorities = False
        #: When each queue that was discovered after startup (``add``) last had jobs.
        self._last_had_jobs: dict[str, float] = {}

        # Whose turn it is.
        #: How much each queue has been served, in jobs per unit of weight. The lowest goes first.
        self._positions = dict.fromkeys(self._weights, 0.0)
        #: The highest position from which a queue has been served. New and lagging queues go on
        #: from here.
        self._virtual_time = 0.0
        #: Each queue's index in the order of ``weights``, which breaks ties.
        self._indexes_as_given = {queue: index for index, queue in enumerate(self._weights)}
        #: The queues that already hold their share of the slots, and so come last. Each maps to
        #: the slots per unit of weight that it would hold with one more job. See queue_shares.py.
        self.at_fair_share: dict[str, float] = {}

        # Which queues have jobs.
        #: The queues that may have jobs: all of them, until ``note_listed``. Only these are tried.
        self.active = set(self._weights)
        #: Until when the last list of the queues that have jobs counts as current.
        self._listed_until = 0.0
        #: Until when each queue is assumed to be empty, and so is tried last.
        self._empty_until = dict.fromkeys(self._weights, 0.0)
        #: For how many seconds that is assumed. The claimer raises it for a distant server.
        self.empty_for = EMPTY_FOR
        #: The queues that have got jobs since the claimer last slept, and aren't empty again.
        self.refilled: set[str] = set()
        #: The queues whose last claim found jobs, and may have left some.
        self.backlogged: set[str] = set()

        # What other threads report through ``prefer``.
        #: The queues that the claimer was woken for since the last claim.
        self.woken: set[str] = set()
        self._preferred: str | None = None
        self._last_claim_was_preferred = False

    def weight_of(self, queue: str) -> int:
        """Return a queue's weight."""
        return self._weights.get(queue, DEFAULT_WEIGHT)

    @property
    def names(self) -> list[str]:
        """The queues, in the order given."""
        return list(self._weights)

    @property
    def is_empty(self) -> bool:
        """True if every queue was empty a moment ago."""
        now = monotonic()
        if self.has_many_queues and now >= self._listed_until:
            return False
        return all(now < self._empty_until[queue] for queue in self.active)

    @property
    def has_many_queues(self) -> bool:
        """True if it is cheaper to list the queues that have jobs than to try each queue."""
        return len(self._weights) > FEW_QUEUES

    def should_list(self, *, knows_ready_queues: bool) -> bool:
        """Return whether the next claim should start by listing the queues that have jobs."""
        # A preferred or refilled queue goes first whatever the list says, so don't wait for one.
        has_preferred = self._preferred and not self._last_claim_was_preferred
        has_refilled = knows_ready_queues and self.refilled
        knows_first_queue = (has_preferred or has_refilled) and not self.is_strict
        return self.has_many_queues and monotonic() >= self._listed_until and not knows_first_queue

    def was_empty(self, queue: str) -> bool:
        """Return whether ``queue`` was recently empty, so that a claim may skip it."""
        # A queue may be skipped for a little longer than it is tried last. Not in strict order,
        # where a later queue must not be favored for longer than EMPTY_FOR.
        extra_seconds = 0.0 if self.is_strict else EMPTY_FOR
        return monotonic() < self._empty_until[queue] + extra_seconds

    def candidates(self, *, knows_ready_queues: bool = False) -> list[str]:
        """Return the active queues in the order to try them. Recently empty ones come last."""
        now = monotonic()
        # Taken and cleared together: another thread may be calling prefer().
        preferred, self._preferred = self._preferred, None
        while self.woken:
            self.note_refilled(self.woken.pop())
        # Sort by turn, but with the recently empty queues last. Sorts put False first, and keep
        # the previous order otherwise.
        queues = sorted(self.rank(self.active), key=lambda queue: now < self._empty_until[queue])
        if self.is_strict:
            return queues
        # Don't give two claims in a row to preferred queues, or a group whose jobs follow each
        # other would starve all other queues. Nor prefer a queue that holds its share of the
        # slots.
        if self._last_claim_was_preferred or preferred in self.at_fair_share:
            preferred = None
        self._last_claim_was_preferred = preferred is not None
        # After the preferred queue come those that the caller knows to have new jobs.
        with_new_jobs = self.refilled.difference(self.at_fair_share) if knows_ready_queues else ()
        return sorted(queues, key=lambda queue: (queue != preferred, queue not in with_new_jobs))

    def rank(self, queues: Iterable[str]) -> list[str]:
        """Return those of ``queues`` that are served, in the order of their turns."""
        # Queues below their share of the slots go first, then those that have been served least.
        return sorted(
            self.served.intersection(queues),
            key=lambda queue: (
                self.at_fair_share.get(queue, 0.0),
                0.0 if self.is_strict else self._positions[queue],
                self._indexes_as_given[queue],
            ),
        )

    def prefer(self, queue: str) -> None:
        """Try ``queue`` first in the next claim, unless the order is strict. Thread-safe."""
        self.woken.add(queue)
        self._preferred = queue

    def charge(self, queue: str, jobs: int) -> None:
        """Note that this many jobs were claimed from ``queue``."""
        self._empty_until[queue] = 0.0
        if queue in self._last_had_jobs:
            self._last_had_jobs[queue] = monotonic()
        # Advance the queue's position, as in start-time fair queuing. A queue that has fallen
        # behind goes first once, so that queues that share a tenant's cap don't starve. It then
        # continues from the virtual time, so it can't save up turns.
        self._virtual_time = max(self._virtual_time, self._positions[queue])
        self._positions[queue] = self._virtual_time + jobs / self.weight_of(queue)
        self.backlogged.add(queue)

    def note_empty(self, queue: str) -> None:
        """Note that a claim found ``queue`` empty."""
        self._empty_until[queue] = monotonic() + self.empty_for
        self.backlogged.discard(queue)

    def note_refilled(self, queue: str) -> None:
        """Note that ``queue`` may have jobs again, so that it no longer comes last."""
        if queue in self._weights:
            self.active.add(queue)
            self.refilled.add(queue)
            self._empty_until[queue] = 0.0

    def note_drained(self, queue: str) -> None:
        """Note that a claim has taken the last pending jobs of ``queue``."""
        self.refilled.discard(queue)
        self.backlogged.discard(queue)
        if self.has_many_queues:
            self.active.discard(queue)

    def note_listed(self, queues: Iterable[str]) -> None:
        """Note that only ``queues`` have pending jobs, so that no other is tried."""
        self.active = {queue for queue in queues if queue in self._weights}
        self.backlogged &= self.active
        self._listed_until = monotonic() + self.empty_for

    def add(self, queues: Iterable[str]) -> None:
        """Serve these queues too, with the default weight."""
        for queue in queues:
            is_new = queue not in self._weights
            if is_new or queue in self._last_had_jobs:
                self._last_had_jobs[queue] = monotonic()
            if is_new:
                last_index = next(reversed(self._indexes_as_given.values()), -1)
                self._indexes_as_given[queue] = last_index + 1
                self._weights[queue] = DEFAULT_WEIGHT
                self._positions[queue] = self._virtual_time
                self.note_refilled(queue)
        if len(self.served) < len(self._weights):
            self.served = frozenset(self._weights)

    def forget_unused(self, in_flight: Callable[[], Collection[str]]) -> None:
        """Stop serving the added queues that have long been empty, but keep the most recent ones.

        ``in_flight`` returns the queues that have jobs in flight, which are kept too.
        """
        last_had_jobs = self._last_had_jobs
        oldest = sorted(last_had_jobs, key=last_had_jobs.__getitem__)[:-KEPT_QUEUES]
        unused = {queue for queue in oldest if monotonic() - last_had_jobs[queue] >= FORGET_AFTER}
        if unused:
            for queue in unused.difference(in_flight()):
                del self._weights[queue]
                del self._indexes_as_given[queue]
                del self._positions[queue]
                del self._empty_until[queue]
                del self._last_had_jobs[queue]
            self.served = frozenset(self._weights)
            self.active &= self.served

    def replace(self, queues: Collection[str]) -> None:
        """Serve only these queues, with equal weights. A claim in another thread may go on."""
        for index, queue in enumerate(queues):
            self._indexes_as_given[queue] = index
            self._positions.setdefault(queue, self._virtual_time)
            self._empty_until[queue] = 0.0
        self._weights = dict.fromkeys(queues, DEFAULT_WEIGHT)
        # Build both sets first, so that no call lets a claim run between the two changes.
        served = frozenset(queues)
        active = set(queues)
        self.served = served
        self.active = active
