"""Rebalancing: move a tenant's jobs to another shard with two-phase commit.

::

    source   lock, delete ... PREPARE                      COMMIT PREPARED
    target         insert ...          audit entry, COMMIT

The target's commit decides the outcome. Its audit log entry has the name of the prepared
transaction, so recovery after a crash knows whether to commit that or roll it back. Until then the
rows on the source stay locked, so no job can run on both shards.

Terms:

- During a move, the tenant is on *hold*: its cap is 0 on both shards, so none of its jobs start.
- A *pinned* queue belongs to one shard, regardless of tenant. Its jobs don't move.
- A job is *linked* to its batch, its parents and its dependents, which must all be on one shard.
  It is *anchored*, and stays, if those links lead to a job that can't move.
"""

from __future__ import annotations

import secrets
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic, sleep
from typing import Any, Final

from django.db import DatabaseError, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg.errors import DeadlockDetected, LockNotAvailable, UniqueViolation

from ...conf import get_shards
from ...exceptions import OperationError
from ...models import ActiveJob, AuditEntry, Breaker, CronSchedule, QueueConfig
from ...parsing import convert_durations
from ...parsing.tenants import plain_tenant, tenant_problems
from ...shards import on_shard, shard_of_tenant
from ...store.maintenance.restores import advance_sequence
from ...store.operations.administer import limit_lock_wait
from ...store.operations.pauses import read_job_pauses
from ...store.shards import moves
from ...store.shards.ids import find_known_ids
from ..access.actors import Actor, require
from ..access.audit import record
from ..access.tenants import may_access_tenant
from ..access.visibility import require_all_rows
from ..schedules.schedule_columns import shard_of_schedule
from .limit_keys import copy_overrides
from .limit_pauses import find_pauses_missing_on
from .reasons import check_reason
from .selection import BATCH, batched

MOVE_TENANT: Final = "django_pgjobs.change_tenantconfig"

#: The default time to wait for running jobs and locked rows.
PATIENCE: Final = timedelta(minutes=5)

#: Shorter than PostgreSQL's deadlock_timeout, so that in a deadlock it is the move that backs off.
_LOCK_TIMEOUT: Final = "500ms"

#: Seconds between tries.
_RETRY_AFTER: Final = 0.2


@dataclass(slots=True)
class Moved:
    """The result of a tenant move.

    Attributes:
        unfinished: the number of unfinished jobs moved.
        finished: the number of finished jobs moved, because they can be redriven or are needed.
        schedules: the number of schedules moved.
        stayed: jobs left behind because they share a batch or dependency with one that can't move.
        twins: moved jobs with the same idempotency key as a job on the target. Both will run.
    """

    unfinished: int = 0
    finished: int = 0
    schedules: int = 0
    stayed: list[int] = field(default_factory=list)
    twins: list[int] = field(default_factory=list)


class _Busy(Exception):
    """Another transaction is using a row that has to move. Nothing was changed."""


@dataclass(frozen=True, slots=True)
class TenantMove:
    """Moves one tenant between shards. Every step is safe to repeat after any failure.

    Args:
        source: the alias of the shard that has the tenant's jobs.
        target: the alias of the shard to move them to.
        patience: how long to wait for running jobs and locked rows.
        reason: stored in the audit log.

    Raises:
        PermissionRequired: the actor may not change tenants.
        OperationError: the aliases aren't two shards, or the tenant isn't in the actor's scope.
    """

    actor: Actor
    tenant: int
    source: str = field(kw_only=True)
    target: str = field(kw_only=True)
    patience: timedelta = field(default=PATIENCE, kw_only=True)
    reason: str = field(default="", kw_only=True)

    def __post_init__(self) -> None:
        require(self.actor, MOVE_TENANT)
        check_reason(self.reason)
        if problems := convert_durations(self, "patience"):
            raise OperationError(problems[0])
        object.__setattr__(self, "tenant", plain_tenant(self.tenant))
        if tenant_problems(self.tenant) or not may_access_tenant(self.actor, self.tenant):
            raise OperationError(f"Tenant {self.tenant!r} is invalid, or you can't access it.")
        are_shards = self.source in get_shards() and self.target in get_shards()
        if self.source == self.target or not are_shards:
            raise OperationError(
                f"A move needs two different shards, not {self.source!r} and {self.target!r}. "
                f"The shards are: {', '.join(get_shards())}."
            )

    def hold(self) -> None:
        """Stop the tenant's jobs from starting on either shard, and wait for those on the source.

        Raises:
            OperationError: the move isn't possible, or jobs are still running (the hold stays).
        """
        self._recover_both_shards()
        if not moves.can_prepare(connections[self.source]):
            raise OperationError(
                f"A move needs two-phase commit, which is disabled on the server of "
                f"{self.source!r}. Set max_prepared_transactions = 2 there and restart it."
            )
        self._refuse_if_paused_jobs_would_run()
        for alias in self._both_shards:
            self._hold_on(alias)
        jobs = ActiveJob.objects.using(self.source).filter(tenant_id=self.tenant)
        running = jobs.filter(locked_at__isnull=False).exclude(queue_name__in=_pinned_queues())
        started = monotonic()
        # A claim that started before the hold ignores it, and its jobs don't show as running yet.
        # Likewise, a message that was sent before the hold may not have locked its job yet.
        # So wait for those that are under way now, but not for any that start later.
        claimers = moves.list_claimers(connections[self.source])
        while claimers := claimers & moves.list_claimers(connections[self.source]):
            self._wait_or_give_up(
                started, "A worker is still claiming jobs, or a message is uncommitted"
            )
        while ids := list(running.values_list("pk", flat=True)[:1]):
            self._wait_or_give_up(started, f"Job {ids[0]} is still running")

    def run(self) -> Moved:
        """Hold the tenant, move all of its jobs atomically, and release the hold.

        Raises:
            OperationError: new jobs aren't routed to the target yet, or ``hold`` failed.
        """
        if (home := shard_of_tenant(self.tenant)) != self.target:
            raise OperationError(
                f"New jobs of tenant {self.tenant} still go to {home!r}. First route them to "
                f"{self.target!r} in all processes, with 'TENANTS' or PGJOBS['SHARD_OF_TENANT']."
            )
        self.hold()
        started = monotonic()
        while (moved := self._try_transfer()) is None:
            self._wait_or_give_up(
                started, "Another transaction still locks one of the tenant's rows"
            )
        self.release()
        return moved

    def release(self) -> None:
        """Release the hold, so that the tenant's jobs run again on whichever shard has them."""
        self._recover_both_shards()
        for alias in self._both_shards:
            with on_shard(alias), transaction.atomic(using=alias):
                if moves.release_tenant(connections[alias], self.tenant):
                    self._record("release tenant", str(self.tenant))

    def _record(self, action: str, subject: str, **more: Any) -> None:
        record(self.actor, action, subject, tenants=[self.tenant], reason=self.reason, **more)

    @property
    def _both_shards(self) -> tuple[str, str]:
        return self.source, self.target

    @property
    def _transaction_prefix(self) -> str:
        """The start of the name of each prepared transaction that moves this tenant.

        The target's alias and a random token follow, separated by a space.
        """
        return f"{moves.MOVE_NAME_PREFIX} {self.tenant} to "

    def _refuse_if_paused_jobs_would_run(self) -> None:
        """Reject a move of jobs that an operator has stopped to a shard where they would run."""
        jobs = ActiveJob.objects.using(self.source).filter(tenant_id=self.tenant)
        jobs = jobs.exclude(queue_name__in=_pinned_queues())
        stops = [
            f"queue {name!r} is paused"
            for name in sorted(_paused_queues(self.source) - _paused_queues(self.target))
            if jobs.filter(queue_name=name).exists()
        ]
        stops += [
            f"job {name!r} is paused"
            for name in sorted(_paused_jobs(self.source) - _paused_jobs(self.target))
            if jobs.filter(job_name=name).exists()
        ]
        stops += [f"limit {name!r} is at 0" for name in find_pauses_missing_on(jobs, self.target)]
        opened_there = _opened_manually(self.target)
        stops += [
            f"circuit breaker {name!r} was opened manually"
            for name, job_names in sorted(_opened_manually(self.source).items())
            if name not in opened_there and jobs.filter(job_name__in=job_names).exists()
        ]
        if stops:
            raise OperationError(
                f"Stopped jobs of tenant {self.tenant} would run after the move: "
                f"{' and '.join(stops)} on {self.source!r}, but not on {self.target!r}. Pause or "
                "open it again, which applies to all shards, or resume or close it on all of them."
            )

    def _hold_on(self, alias: str) -> None:
        seconds = max(1, round(self.patience.total_seconds()))
        try:
            with on_shard(alias), transaction.atomic(using=alias):
                limit_lock_wait(connections[alias], timeout=f"{min(seconds, 86_400)}s")
                moves.hold_tenant(connections[alias], self.tenant)
                self._record("hold tenant", str(self.tenant))
        except DatabaseError as error:
            if not _is_contention(error.__cause__):
                raise
            raise OperationError(
                f"Nothing was moved: another transaction locks the settings of tenant "
                f"{self.tenant} on {alias!r}. End it and try again, or release the tenant."
            ) from error

    def _wait_or_give_up(self, started: float, cause: str) -> None:
        """Sleep before the next try, or raise OperationError if ``patience`` has run out."""
        if monotonic() - started >= self.patience.total_seconds():
            raise OperationError(
                f"{cause}, so tenant {self.tenant} was not moved. Its jobs are still on hold: "
                "try again, or release the tenant."
            )
        sleep(_RETRY_AFTER)

    def _recover_both_shards(self) -> None:
        """Finish the prepared transactions that an interrupted move of this tenant left."""
        for alias in self._both_shards:
            if not connections[alias].get_autocommit():
                raise OperationError("A tenant move can't run inside a transaction.")
            with on_shard(alias):
                require_all_rows()
        for alias in self._both_shards:
            for name in moves.list_prepared(connections[alias], self._transaction_prefix):
                target, _, _token = name.removeprefix(self._transaction_prefix).rpartition(" ")
                _finish_prepared(name, source=alias, target=target)

    def _try_transfer(self) -> Moved | None:
        """Move the rows with two-phase commit. Return None if the caller should try again.

        On success, the source's transaction is only prepared. ``release`` then commits it.
        """
        source = connections[self.source]
        target = connections[self.target]
        name = f"{self._transaction_prefix}{self.target} {secrets.token_hex(8)}"
        try:
            with on_shard(self.target), transaction.atomic(using=self.target):
                # Only one move at a time may write to a shard.
                moves.lock_arrivals(target)
                with transaction.atomic(using=self.source):
                    limit_lock_wait(source, timeout=_LOCK_TIMEOUT)
                    previous_timeout = limit_lock_wait(target, timeout=_LOCK_TIMEOUT)
                    moved = self._transfer(source, target)
                    limit_lock_wait(target, timeout=previous_timeout)
                    moves.prepare(source, name)
                jobs = moved.unfinished + moved.finished
                self._record("move tenant", name, count=jobs, details={"from": self.source})
        except _Busy:
            return None
        except DatabaseError as error:
            if not _is_contention(error.__cause__):
                raise
            self._recover_both_shards()
            return None
        return moved

    def _transfer(self, source: BaseDatabaseWrapper, target: BaseDatabaseWrapper) -> Moved:
        """Delete the tenant's rows on the source and insert them on the target.

        The caller has opened a transaction on each.
        """
        moves.disable_jit(source)
        moves.disable_jit(target)
        # Lock the schedules first, so that none fires a job that would be left behind.
        rows = CronSchedule.objects.using(self.source).filter(tenant_id=self.tenant)
        schedule_ids = [
            row.pk
            for row in rows.select_for_update().order_by("pk")
            if shard_of_schedule(self.tenant, row.queue_name, row.job_name) == self.target
        ]
        # If the tenant was on the target before, that may still have schedules with these names
        # that are marked as removed. Delete them, or they would take the place of the moved
        # schedules, and never fire.
        names = list(rows.filter(pk__in=schedule_ids).values_list("name", flat=True))
        rows.using(self.target).filter(name__in=names, removed_at__isnull=False).delete()
        ids, stayed = self._choose_jobs(source)
        moved = Moved(schedules=len(schedule_ids), stayed=stayed)
        for part in batched(ids, BATCH):
            jobs = moves.take_jobs(source, part)
            # If a job is still on the source, it was claimed or redriven at the last moment.
            if find_known_ids(source, part):
                raise _Busy
            moved.twins += moves.put_jobs(target, jobs)
            moved.unfinished += len(jobs.active)
            moved.finished += len(jobs.completed)
        moves.put_related_rows(
            target, moves.take_related_rows(source, self.tenant, ids, schedule_ids)
        )
        copy_overrides(self.tenant, source=self.source, target=self.target)
        # A job can depend only on lower ids, and bulk actions end at the last id. So the target's
        # sequence must pass the moved ids.
        advance_sequence(target, "jobs_id", past=max(ids, default=0))
        return moved

    def _choose_jobs(self, source: BaseDatabaseWrapper) -> tuple[list[int], list[int]]:
        """Return the ids of the jobs and batches to move, and of the jobs that have to stay."""
        pinned = _pinned_queues()
        tenant_job_ids = set(moves.lock_jobs_of_tenant(source, self.tenant, pinned))
        # Breadth-first search for everything that they are linked to.
        reached = set(tenant_job_ids)
        frontier = tenant_job_ids
        links = []
        while frontier:
            new_links = [
                link
                for part in batched(sorted(frontier), BATCH)
                for link in moves.list_links(source, part, self.tenant, pinned)
            ]
            links += new_links
            frontier = {link.other_id for link in new_links if not link.must_stay} - reached
            reached |= frontier
        anchored = _find_anchored(links)
        return sorted(reached - anchored), sorted(tenant_job_ids & anchored)


def _finish_prepared(name: str, source: str, target: str) -> None:
    """Commit the source's prepared transaction if the target committed, or else roll it back."""
    with transaction.atomic(using=target):
        # Wait for any move that is writing to the target. Otherwise the audit log entry might be
        # missing only because its transaction is still open.
        moves.lock_arrivals(connections[target])
        has_arrived = AuditEntry.objects.using(target).filter(subject=name).exists()
        if moves.list_prepared(connections[source], name):
            moves.finish_prepared(connections[source], name, commits=has_arrived)


def _find_anchored(links: list[moves.Link]) -> set[int]:
    """Return everything that is linked, directly or indirectly, to a job that must stay."""
    neighbors = defaultdict(set)
    for link in links:
        neighbors[link.other_id].add(link.id)
    anchored: set[int] = set()
    frontier = {link.other_id for link in links if link.must_stay}
    while frontier:
        anchored |= frontier
        frontier = {other for linked_id in frontier for other in neighbors[linked_id]} - anchored
    return anchored


def _is_contention(error: BaseException | None) -> bool:
    if isinstance(error, UniqueViolation):
        # A job with the same idempotency key as a moved job was just enqueued.
        return error.diag.constraint_name == "jobs_active_idempotency"
    return isinstance(error, LockNotAvailable | DeadlockDetected)


def _pinned_queues() -> list[str]:
    return [queue for shard in get_shards().values() for queue in shard.queues]


def _paused_queues(alias: str) -> set[str]:
    return set(QueueConfig.objects.using(alias).filter(paused=True).values_list("pk", flat=True))


def _paused_jobs(alias: str) -> set[str]:
    return {name for pause in read_job_pauses(connections[alias]) for name in pause.job_names}


def _opened_manually(alias: str) -> dict[str, list[str]]:
    """Return the job names of each declared breaker that only an operator can close."""
    opened = Breaker.objects.using(alias).filter(state="open", retry_at=None, keyed_by=None)
    return dict(opened.values_list("name", "job_names"))
